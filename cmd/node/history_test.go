package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/keyspace"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/integrity"
	"github.com/hawser-kv/hawser/range/replica"
)

// Damage of the revision index has watchers read the history of other nodes, whichever way it
// was found. Damage of a key's data, and a replica that has stopped for it, concern one range.
func TestDamageOfTheRevisionIndexIsToldFromThatOfARange(t *testing.T) {
	damage := fmt.Errorf("block 7: %w", pebble.ErrCorruption)
	ofKey := &mvcc.KeyError{Key: []byte("k"), Err: damage}
	// host.Host.Events says so if other nodes have the range.
	damaged := func(err error) error {
		return &rangepb.Error{Kind: rangepb.Damaged, RangeID: 3, Err: &rangepb.Error{Kind: rangepb.Corrupt, RangeID: 3, Err: err}}
	}
	for _, tt := range []struct {
		name string
		err  error
		lost bool
	}{
		{"index", damage, true},
		{"index, found in a part of the history", damaged(damage), true},
		{"data of a key", ofKey, false},
		{"data of a key that others have", damaged(ofKey), false},
		{"stopped replica", damaged(fmt.Errorf("%w: %w", replica.ErrFailed, damage)), false},
		{"none", nil, false},
	} {
		h, _ := historyOfReplicas(t, 2)
		got := h.elsewhere(tt.err)
		lost := !h.all.Lose()
		if lost != tt.lost || tt.lost && !integrity.IsElsewhere(got) || !tt.lost && got != tt.err {
			t.Errorf("%s: lost %v, %v", tt.name, lost, got)
		}
	}
}

// wholeNode is a node that holds every key.
type wholeNode struct{ remote.Local }

func (wholeNode) Have(rangepb.Span) bool { return true }

// historyOfReplicas returns the history of a node whose range has so many replicas, and its logged errors.
func historyOfReplicas(t *testing.T, n uint32) (*history, *observer.ObservedLogs) {
	core, log := observer.New(zap.ErrorLevel)
	e, err := engine.Open(engine.Standalone(engine.Config{FS: vfs.NewMem(), Dir: "data", NewIDs: newIDs}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	ranges := remote.New(remote.Config{NodeID: 1, Local: wholeNode{}})
	replicas := []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}, {NodeId: 2, ReplicaId: 2}}[:n]
	ranges.Cut(&placementpb.Cut{First: true, Descriptors: []*rangepb.RangeDescriptor{{RangeId: 1, Replicas: replicas}}})
	return newHistory(&Core{storage: &storage{Integrity: integrity.NewMonitor(e, zap.New(core), time.Now)}, Frontend: &Frontend{Keyspace: &keyspace.Keyspace{Ranges: ranges}}}), log
}

// The damage is told once, however many watchers are behind; and where no range has a second
// replica there is nobody to ask, so that watchers end.
func TestDamagedRevisionIndexIsLeftForOthers(t *testing.T) {
	for _, tt := range []struct {
		replicas uint32
		left     bool
		lines    int
	}{{1, false, 0}, {2, true, 1}} {
		h, log := historyOfReplicas(t, tt.replicas)
		for range 3 {
			if left := h.lose(pebble.ErrCorruption); left != tt.left {
				t.Errorf("%d replicas: others are asked: %v", tt.replicas, left)
			}
		}
		if n := log.Len(); n != tt.lines {
			t.Errorf("%d replicas: %d lines in the log, want %d", tt.replicas, n, tt.lines)
		}
	}
}
