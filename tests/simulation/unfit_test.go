package simulation

import (
	"fmt"
	"math"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/support/history"
)

// TestSimulatedUnfitLeaders: under faults, a node whose disk is full or stalled gives its leaders
// away, and every range takes writes again while that lasts.
func TestSimulatedUnfitLeaders(t *testing.T) { simulate(t, unfitOptions, 6, 2) }

func unfitOptions(seed uint64) Options {
	o := scriptOptions(seed, func(w *world) error {
		if err := w.shedLeaders("full", func(n *simNode, is bool) { n.full = is }, false); err != nil {
			return err
		}
		w.stats.SlowDisks++
		return w.shedLeaders("stalled", func(n *simNode, is bool) {
			if n.slowUntil = 0; is {
				n.slowUntil = w.time.now + time.Second
			}
		}, true)
	})
	o.Boundaries, o.Splits, o.NoTransfers = [][]byte{keyAt(8), keyAt(16)}, 0, true
	if !o.Faults {
		// The script's own faults may leave results ambiguous. With no others, only the product
		// moves a leader.
		o.Faults, o.Rare = true, math.MaxInt
	}
	return o
}

// shedLeaders breaks the disk of a node that leads, and waits until the others have taken over.
func (w *world) shedLeaders(fault string, set func(n *simNode, is bool), losesSequencer bool) error {
	var victim *simNode
	if err := w.stage("a node leads a range", func() bool {
		victim = w.pick()
		return victim != nil && len(victim.core.Ranges.Leads()) > 0
	}); err != nil {
		return err
	}
	defer set(victim, false)
	if err := w.stage(fmt.Sprintf("node %d with a %s disk gives its leaders away", victim.index, fault), func() bool {
		set(victim, true)
		if victim.down {
			return false
		}
		load := victim.core.NodeLoad()
		return load.Leaving && len(load.Leads) == 0 && !(losesSequencer && victim.core.Meta.Leader() == victim.id())
	}); err != nil {
		return err
	}
	calls, key := scriptedCalls{w: w}, 0
	return w.stage(fmt.Sprintf("each range takes a put while node %d has a %s disk", victim.index, fault), func() bool {
		set(victim, true)
		op := calls.poll(func() *history.Op {
			return &history.Op{Put: &pb.PutRequest{Key: keyAt(key), Value: w.clients[0].value()}}
		})
		if op != nil && op.Outcome == history.OK {
			key += 8
		}
		return key == keyCount
	})
}
