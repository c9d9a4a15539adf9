package check

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

var errNotSequencer = errors.New("this node is no longer the sequencer")

// StartPeriodic starts a task that compares all replicas again and again, unless the rest between two passes is not above zero.
// Every node runs one, which acts only while leads says that the node is the sequencer.
func (c *Checker) StartPeriodic(g *background.Group, rest time.Duration, leads func() bool) {
	if rest <= 0 {
		return
	}
	g.Go(func(t *background.Task) {
		for t.Sleep(rest) {
			if leads() {
				c.pass(t, leads)
			}
		}
	})
}

func (c *Checker) pass(t *background.Task, leads func() bool) {
	began, outcomes := t.Now(), map[adminpb.RangeCheck_Outcome]int{}
	err := c.Check(t, []rangepb.Span{{}}, func(result *adminpb.RangeCheck, _ int) error {
		if outcomes[result.GetOutcome()]++; !leads() {
			return errNotSequencer
		}
		return nil
	})
	c.Logger.Info("periodic corruption check ended", zap.Error(err), zap.Duration("took", t.Now().Sub(began)),
		zap.Int("consistent-ranges", outcomes[adminpb.RangeCheck_OUTCOME_CONSISTENT]),
		zap.Int("incomplete-ranges", outcomes[adminpb.RangeCheck_OUTCOME_INCOMPLETE]),
		zap.Int("corrupt-ranges", outcomes[adminpb.RangeCheck_OUTCOME_CORRUPT]+outcomes[adminpb.RangeCheck_OUTCOME_NO_MAJORITY]))
}
