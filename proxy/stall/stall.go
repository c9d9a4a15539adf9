// Package stall ends the watch streams that a node cannot advance, so that their clients move to
// another node.
package stall

import (
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Contact tracks whether the sequencer answers (client.Contact).
type Contact interface {
	Heard()
	Tick(electionTicks int, probe func(done func(answered bool)))
	QuietTicks() int
}

// Watchdog probes the sequencer and ends the stalled streams that require a leader.
type Watchdog struct {
	// Tick is the heartbeat interval, and ElectionTicks the election timeout.
	Tick          time.Duration
	ElectionTicks int
	// StallTicks is the time without progress after which watches count as stalled.
	StallTicks int
	// Alone reports whether the node has no peers. Its clients have nowhere else to go.
	Alone   func() bool
	Contact Contact
	// Probe sends the sequencer a query.
	Probe func(done func(answered bool))
	// Stalled returns the spans, in key order, whose frontier has lagged for so many ticks.
	Stalled func(ticks int) []rangepb.Span
	// End ends the streams that require a leader and watch one of the spans.
	End    func([]rangepb.Span)
	Logger *zap.Logger
}

// Start runs the watchdog until the group stops.
func (w Watchdog) Start(g *background.Group) {
	var stall background.Episode
	ticks := 0
	g.Every(w.Tick, func(*background.Task) {
		ticks++
		if w.Alone() {
			w.Contact.Heard()
			return
		}
		w.Contact.Tick(w.ElectionTicks, w.Probe)
		if ticks%max(w.ElectionTicks/2, 1) != 0 {
			return
		}
		spans, err := w.Check()
		if stall.Begins(err) {
			w.Logger.Warn("ending stalled watch streams that require a leader: check the other members and the links to them",
				zap.Error(err), zap.Stringer("first-span", spans[0]))
		}
		if err != nil {
			w.End(spans)
		}
	})
}

// Check returns the spans, in key order, whose watches this node cannot advance, and why. The error
// names no key, because /readyz shows it without a login.
func (w Watchdog) Check() ([]rangepb.Span, error) {
	if w.Contact.QuietTicks() >= w.StallTicks {
		return []rangepb.Span{{}}, errors.New("watches are stalled: the sequencer does not answer this node")
	}
	spans := w.Stalled(w.StallTicks)
	if len(spans) == 0 {
		return nil, nil
	}
	return spans, fmt.Errorf("watches are stalled: %d ranges do not deliver their writes to this node", len(spans))
}
