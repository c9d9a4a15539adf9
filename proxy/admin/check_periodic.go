package admin

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

var errNotSequencer = errors.New("this node is no longer the sequencer")

// PeriodicCheck compares all replicas again and again. Every node runs one, and the sequencer's acts.
type PeriodicCheck struct {
	Checker *Checker
	// Rest is the time between two passes. Zero turns the check off.
	Rest time.Duration
	// Leads reports whether this node is the sequencer.
	Leads func() bool
}

// Start starts the task.
func (p PeriodicCheck) Start(g *background.Group) {
	if p.Rest <= 0 {
		return
	}
	g.Go(func(t *background.Task) {
		for t.Sleep(p.Rest) {
			if p.Leads() {
				p.pass(t)
			}
		}
	})
}

func (p PeriodicCheck) pass(t *background.Task) {
	began, outcomes := t.Now(), map[adminpb.RangeCheck_Outcome]int{}
	err := p.Checker.Check(t, []rangepb.Span{{}}, func(result *adminpb.RangeCheck, _ int) error {
		if outcomes[result.GetOutcome()]++; !p.Leads() {
			return errNotSequencer
		}
		return nil
	})
	p.Checker.Logger.Info("periodic corruption check ended", zap.Error(err), zap.Duration("took", t.Now().Sub(began)),
		zap.Int("consistent-ranges", outcomes[adminpb.RangeCheck_OUTCOME_CONSISTENT]),
		zap.Int("incomplete-ranges", outcomes[adminpb.RangeCheck_OUTCOME_INCOMPLETE]),
		zap.Int("corrupt-ranges", outcomes[adminpb.RangeCheck_OUTCOME_CORRUPT]+outcomes[adminpb.RangeCheck_OUTCOME_NO_MAJORITY]))
}
