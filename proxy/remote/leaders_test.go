package remote

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// The leader is found as by a write, whichever node is asked first; and what it says is the
// answer.
func TestLeaderIsAskedToHandItsRangeOver(t *testing.T) {
	var asked []uint64
	at := func(id uint64, err error) *node {
		return &node{t: t, transfer: func(rangeID, to uint64, done func(error)) {
			if rangeID != 1 || to != 2 {
				t.Errorf("node %d is asked to hand range %d over to %d", id, rangeID, to)
			}
			asked = append(asked, id)
			done(err)
		}}
	}
	hint := &rangepb.Error{Kind: rangepb.NotLeader, RangeID: 1, Leader: 40}
	here := at(1, hint)
	l := newLayout([]string{""}, []uint64{1, 2, 3, 4})
	cfg := l.config(fakeWire{2: at(2, hint), 4: at(4, nil)}) // node 3 is not there
	cfg.Local, cfg.Transfer = here, here.transfer
	r := newRanges(t, cfg)
	r.learnLeader(1, 1)
	if err := r.Transfer(t.Context(), 1, 2); err != nil || len(asked) != 2 || asked[0] != 1 || asked[1] != 4 {
		t.Errorf("%v, asked %v", err, asked)
	}
	if next := r.nodes(1, true)[0]; next != 2 {
		t.Errorf("writes go to node %d first, and 2 leads", next)
	}

	kept := &rangepb.Error{Kind: rangepb.Dropped, RangeID: 1}
	cfg = l.config(fakeWire{2: at(2, hint), 4: at(4, kept)})
	var re *rangepb.Error
	if err := newRanges(t, cfg).Transfer(t.Context(), 1, 2); !errors.As(err, &re) || re.Kind != rangepb.Dropped {
		t.Errorf("a range that is kept: %v", err)
	}
	cfg = l.config(fakeWire{2: at(2, &rangepb.Error{Kind: rangepb.NotLeader, RangeID: 1})})
	cfg.ReadTimeout = time.Nanosecond
	if err := newRanges(t, cfg).Transfer(t.Context(), 1, 2); !notLeader(err) {
		t.Errorf("a range that nobody leads: %v", err)
	}
}

// Who asks does not wait for a leader that says nothing longer than it wants to.
func TestSilentLeaderHandsNothingOver(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	silent := &node{t: t, transfer: func(uint64, uint64, func(error)) { cancel() }}
	l := newLayout([]string{""}, []uint64{1, 2})
	cfg := l.config(nil)
	cfg.Local, cfg.Transfer = silent, silent.transfer
	r := newRanges(t, cfg)
	r.learnLeader(1, 1)
	if err := r.Transfer(ctx, 1, 2); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// Nobody leads a range that sleeps: it is woken, and handed over when it has a leader.
func TestRangeThatSleepsIsWokenToBeHandedOver(t *testing.T) {
	n := &node{t: t, id: 2, woken: make(chan uint64, 1)}
	n.transfer = func(_, _ uint64, done func(error)) {
		if len(n.woken) == 0 {
			done(&rangepb.Error{Kind: rangepb.NotLeader, RangeID: 1})
			return
		}
		done(nil)
	}
	cfg := newLayout([]string{""}, []uint64{2}).config(fakeWire{2: n})
	cfg.ReadTimeout = time.Minute
	if err := newRanges(t, cfg).Transfer(t.Context(), 1, 2); err != nil {
		t.Error(err)
	}
}

func TestPreferredVotersAreAskedFirst(t *testing.T) {
	cfg := newLayout([]string{""}, []uint64{1, 2, 3, 4}).config(fakeWire{})
	r := newRanges(t, cfg)
	r.cfg.Home = func() uint64 { return 2 }
	r.cfg.Prefers = func(_ []byte, node uint64) bool { return node == 1 || node == 4 }
	if got := r.nodes(1, true); !slices.Equal(got, []uint64{4, 1, 2, 3}) {
		t.Errorf("without a known leader: %v", got)
	}
	r.learnLeader(1, 3)
	if got := r.nodes(1, true); !slices.Equal(got, []uint64{3, 4, 1, 2}) {
		t.Errorf("while node 3 leads: %v", got)
	}
}
