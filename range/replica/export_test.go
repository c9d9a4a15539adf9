package replica

import (
	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// EarlyForTesting is the number of requests held for a newer epoch.
func (r *Replica) EarlyForTesting() int { return len(r.leader.requests.early) }

// StatesForTesting is the number of ranges of which Readers holds something.
func (r *Readers) StatesForTesting() int {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.mu.ranges)
}

// Idle is every neighbour of a replica, and does nothing.
type Idle struct{}

func (Idle) Applied(rangepb.FeedChunk, []mvcc.Event) {}
func (Idle) Stop(_, _ uint64) bool                   { return true }
func (Idle) Merged(_, _ uint64)                      {}
func (Idle) Progress(uint64, int64)                  {}
func (Idle) ExpectEntry(int)                         {}
func (Idle) Crowded(uint64) bool                     { return false }
func (Idle) SlackTicks() int                         { return 0 }
func (Idle) Send(uint64, []*raftpb.Message)          {}
func (Idle) Flush()                                  {}

// lostSnapshots is a carrier whose snapshots never arrive.
type lostSnapshots struct{}

func (lostSnapshots) Send(uint64, *raftpb.Message)       {}
func (lostSnapshots) Install(uint64, *raftgroup.Install) {}
func (lostSnapshots) Expedite(_, _ uint64)               {}
func (lostSnapshots) Demand(uint64)                      {}

// IdleEnv returns the environment of a node without load, other replicas or a sequencer.
func IdleEnv(nodeID uint64, db *pebble.DB, data *mvcc.Store) *Env {
	no, none := func(uint64) bool { return false }, func() uint64 { return 0 }
	return &Env{
		Config: Config{
			NodeID: nodeID, DB: db, MVCC: data, Events: Idle{}, Logger: zap.NewNop(), Silent: no, SpaceElsewhere: no, Home: none,
			Pressure: func() int { return 0 }, FeedPressure: func(uint64) int { return 0 },
			Prefers:   func([]byte, uint64) bool { return true },
			LogBudget: raftlog.Unbounded(), LogLimit: func(uint64) uint64 { return 0 },
		},
		Merges: Idle{}, Carrier: lostSnapshots{}, Worker: Idle{}, Began: func(*rangepb.RangeDescriptor) {}, FencePolls: none,
		LinkAllows: func(*rangepb.RangeDescriptor, int, bool) bool { return true },
	}
}
