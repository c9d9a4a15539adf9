package node

import (
	"context"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/catchup"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy"
)

// readinessPoll is how often a waiting health check looks at the replicas.
const readinessPoll = 5 * time.Millisecond

// readiness implements proxy.Readiness, and catchup.Node.
type readiness struct{ c *Core }

// Await implements proxy.Readiness. It waits for the revision even on a node that counts as caught
// up, because one that was frozen has not measured its lag yet.
func (r readiness) Await(ctx context.Context, revision int64) error {
	if len(r.Members().GetNodes()) == 1 {
		return nil
	}
	metaIndex, _ := r.MetaIndexes()
	reached := func(s catchup.State) bool {
		return !s.Behind && s.Reached.Revision >= revision && s.Reached.MetaIndex >= metaIndex
	}
	if !reached(r.poll(ctx, client.StallTimeouts, func(s catchup.State) bool { return reached(s) || s.Behind && !s.Undecided })) {
		return proxy.ErrCatchingUp
	}
	return nil
}

// Status implements proxy.Readiness. A node that is cut off cannot know whether it is behind, and
// reports the missing leader instead.
func (r readiness) Status(ctx context.Context, revision int64) (index, applied uint64, behind bool) {
	behind = r.poll(ctx, 1, func(s catchup.State) bool { return !s.Undecided }).Behind
	index, applied = r.c.catchUp.Indexes(revision)
	return index, applied, behind && !r.CutOff()
}

// poll returns the first state that is done, or the last one within so many election timeouts.
func (r readiness) poll(ctx context.Context, timeouts time.Duration, done func(catchup.State) bool) catchup.State {
	for began := time.Now(); ; {
		s := r.c.catchUp.State()
		if done(s) || ctx.Err() != nil || time.Since(began) >= timeouts*r.c.cfg.electionTimeout() {
			return s
		}
		background.Sleep(ctx, readinessPoll)
	}
}

func (r readiness) Replica(d *rangepb.RangeDescriptor) (epoch uint64, resolved int64) {
	// Have comes first, because the others read the engine for a range without a replica.
	if !r.c.Ranges.Have(d.Span()) {
		return 0, 0
	}
	epoch = r.c.Ranges.Readers.Descriptor(d.RangeId).GetEpoch()
	resolved, _ = r.c.Ranges.Readers.Resolved(d.RangeId)
	return epoch, resolved
}

func (r readiness) Span(rangeID uint64) (rangepb.Span, bool) {
	d := r.c.Ranges.Readers.Known(rangeID)
	if d == nil {
		return rangepb.Span{}, false
	}
	return d.Span(), true
}

func (r readiness) Corrupt(rangeID uint64) bool { return r.c.Ranges.Damaged.Has(rangeID) }

func (r readiness) MetaIndexes() (committed, applied uint64) {
	committed, applied = r.c.Meta.Indexes()
	return max(committed, r.c.Meta.LeaderCommitted()), applied
}

func (r readiness) MetaVoters() []uint64 { return r.c.Meta.Voters() }

func (r readiness) Members() *placementpb.NodeList { return r.c.Members.List() }

func (r readiness) CutOff() bool {
	return r.c.Meta.contact.QuietTicks() >= client.StallTimeouts*r.c.cfg.ElectionTicks
}
