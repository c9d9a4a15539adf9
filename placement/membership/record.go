package membership

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Record stands in for the meta replica on a member that is outside the meta group. It follows the
// sequencer's cuts and heartbeats, and stores what the member needs to start without a sequencer.
// Any other member stores nothing. It is safe for concurrent use.
type Record struct {
	// told is as of the newest heartbeat that came while the member was outside, and stored is what
	// the disk has. Both are immutable, and may be nil.
	told, stored atomic.Pointer[placementpb.ClusterRecord]
	due          background.Signal

	mu struct {
		sync.Mutex
		// members and follow are those of the newest cuts.
		members *placementpb.NodeList
		follow  *placementpb.FollowState
		// outside is what the last heartbeat said.
		outside bool
	}
}

// OpenRecord reads the stored record, if there is one.
func OpenRecord(from pebble.Reader) (*Record, error) {
	stored, err := meta.ReadRecord(from)
	if err != nil {
		return nil, err
	}
	r := &Record{}
	r.told.Store(stored)
	r.stored.Store(stored)
	return r, nil
}

// Stored returns the record on disk, or nil. The result is immutable.
func (r *Record) Stored() *placementpb.ClusterRecord { return r.stored.Load() }

// Newest returns the stored members, or those of the meta replica if they are newer.
func (r *Record) Newest(replica *placementpb.NodeList) *placementpb.NodeList {
	stored := r.Stored().GetMembers()
	if stored == nil || cmp.Or(cmp.Compare(replica.Generation(), stored.Generation()), started(replica)-started(stored)) > 0 {
		return replica
	}
	return stored
}

func started(l *placementpb.NodeList) (n int) {
	for _, m := range l.GetNodes() {
		if m.Started() {
			n++
		}
	}
	return n
}

// Cut takes the next cut of the sequencer.
func (r *Record) Cut(cut *placementpb.Cut) {
	if cut.Nodes == nil && cut.Follow == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.members, r.mu.follow = cmp.Or(cut.Nodes, r.mu.members), cmp.Or(cut.Follow, r.mu.follow)
}

// Heartbeat takes a heartbeat of the sequencer of an epoch. A higher index alone is not stored.
func (r *Record) Heartbeat(epoch uint64, h *placementpb.Heartbeat) {
	r.mu.Lock()
	defer r.mu.Unlock()
	wasOutside := r.mu.outside
	if r.mu.outside = h.MetaIndex != 0; !r.mu.outside {
		return
	}
	now := &placementpb.ClusterRecord{Members: r.mu.members, Follow: r.mu.follow, Heartbeat: h, Epoch: epoch}
	before := r.told.Swap(now)
	if !wasOutside || r.Stored() == nil || before.Members != now.Members || before.Follow != now.Follow || before.Epoch != epoch ||
		!slices.Equal(before.Heartbeat.MetaVoters, h.MetaVoters) {
		r.due.Notify()
	}
}

// Start starts the task that stores the record. guard runs a write unless the engine has a fault.
func (r *Record) Start(g *background.Group, to pebble.Writer, guard func(write func() error) error, failed func(error)) {
	g.GoChecked(func(t *background.Task) error {
		for t.Wait(&r.due, background.Forever) {
			record := r.told.Load()
			if err := guard(func() error { return meta.WriteRecord(to, record) }); err != nil {
				return err
			}
			r.stored.Store(record)
		}
		return nil
	}, failed)
}
