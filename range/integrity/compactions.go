package integrity

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// ErrBlocked means that the garbage of a compaction stays, because a corrupt range has not applied
// what came before it, or lacks some of its events.
var ErrBlocked = errors.New("a corrupt range blocks physical compaction")

// Compactions tells the compactor how far the local replicas are complete, waits for it on behalf of
// requests, and serves the hashes that are taken before each compaction.
type Compactions struct {
	cfg *Config
	// installing counts the snapshots that are being installed.
	installing atomic.Int64
	// patched has the spans whose versions must stay, because a patch is being written against them.
	patched struct {
		sync.Mutex
		spans []*rangepb.Span
	}
}

// Complete returns the revision up to which the revision index has the events of all keys.
func (c *Compactions) Complete() int64 { return c.completeByKey().Lowest(nil, nil) }

// CompleteByKey returns the revision of each key up to which this node will write no more versions
// or events, unless a snapshot comes. It is 0 for keys that are being patched.
func (c *Compactions) CompleteByKey() mvcc.Thresholds {
	bounds := []mvcc.Thresholds{c.completeByKey()}
	c.patched.Lock()
	for _, span := range c.patched.spans {
		bounds = append(bounds, mvcc.ThresholdsWithin(span.Start, span.End, 0, mvcc.UnboundedThreshold))
	}
	c.patched.Unlock()
	return mvcc.MinThresholds(bounds...)
}

// completeByKey goes by the local replicas, not by the frontier, which other nodes' feeds move too.
// A key without a replica is unbounded.
func (c *Compactions) completeByKey() mvcc.Thresholds {
	dir, readers := c.cfg.Directory(), c.cfg.Ranges.Readers
	if dir == nil {
		return mvcc.Thresholds{}
	}
	var bounds []mvcc.Thresholds
	spans := readers.Spans()
	for id, span := range spans { // in any order
		// The span is read again, because a split or merge changes what the revision is about.
		complete, _ := readers.Resolved(id)
		if d := readers.Descriptor(id); d != nil && d.Span().Covers(span) {
			complete = c.cfg.CompleteFor(id, span, complete)
		} else {
			complete = 0
		}
		bounds = append(bounds, mvcc.ThresholdsWithin(span.Start, span.End, complete, mvcc.UnboundedThreshold))
	}
	damaged, _ := c.cfg.Ranges.Damaged.List()
	for _, id := range damaged {
		if _, loaded := spans[id]; !loaded && dir.ByID(id) != nil {
			bounds = append(bounds, mvcc.ThresholdsWithin(dir.ByID(id).Start, dir.ByID(id).End, 0, mvcc.UnboundedThreshold))
		}
	}
	// Last, since a deletion is pending before its revision is resolved.
	for _, p := range c.cfg.Store.PendingIn(nil, nil) {
		bounds = append(bounds, mvcc.ThresholdsWithin(p.Start, p.End, p.Revision-1, mvcc.UnboundedThreshold))
	}
	return mvcc.MinThresholds(bounds...)
}

// Hold reports whether the compactor must wait, because a snapshot is bringing a replica that
// CompleteByKey may not know yet, or for the revision index.
func (c *Compactions) Hold() bool { return c.installing.Load() > 0 || c.cfg.Store.Reindexing() }

// Installing holds the compactor back for a snapshot: see host.SnapshotConfig.Installing.
func (c *Compactions) Installing(rangeID uint64) (done func()) {
	c.installing.Add(1)
	c.cfg.Compactor.AwaitStep()
	return func() { c.installing.Add(-1) }
}

// Patching keeps the compactor from the versions of a span until done is called. A patch may wait long for its
// sender, so the other keys are held back only if the current pass has the span among its own.
func (c *Compactions) Patching(span rangepb.Span) (done func()) {
	c.patched.Lock()
	c.patched.spans = append(c.patched.spans, &span)
	c.patched.Unlock()
	release := func() {}
	if c.cfg.Compactor.IsRemoving(span.Start, span.End) {
		release = c.Installing(0)
	}
	return func() {
		release()
		c.patched.Lock()
		defer c.patched.Unlock()
		c.patched.spans = slices.DeleteFunc(c.patched.spans, func(s *rangepb.Span) bool { return s == &span })
	}
}

// blocked returns the error of a corrupt range that keeps a removal from finishing, because it has
// not applied what came before, or has a large deletion that is not written out.
func (c *Compactions) blocked(damaged []uint64, want mvcc.Thresholds) error {
	for _, b := range c.cfg.Store.BlockedSpans() {
		if b.Revision > want.Highest(b.Start, b.End) {
			continue
		}
		if err := c.cfg.Ranges.Blocked(b.Revision); err != nil {
			err.Err = ErrBlocked
			return err
		}
	}
	dir := c.cfg.Directory()
	if len(damaged) == 0 || dir == nil {
		return nil
	}
	complete, removed := c.completeByKey(), c.cfg.Store.GC.Removed()
	for _, id := range damaged {
		d := cmp.Or(c.cfg.Ranges.Readers.Descriptor(id), dir.ByID(id))
		if d == nil {
			continue
		}
		if own := mvcc.MinThresholds(want, mvcc.ThresholdsWithin(d.Start, d.End, mvcc.UnboundedThreshold, 0)); own.Exceeds(complete) && own.Exceeds(removed) {
			return &rangepb.Error{Kind: rangepb.Corrupt, RangeID: id, Err: ErrBlocked}
		}
	}
	return nil
}

// Wait is WaitFor with one revision for all keys.
func (c *Compactions) Wait(ctx context.Context, rev int64) error {
	return c.WaitFor(ctx, mvcc.UniformThresholds(rev))
}

// WaitFor waits, on behalf of a request, until the garbage of each key is removed here up to its
// revision. It fails at once if a corrupt range prevents that.
func (c *Compactions) WaitFor(ctx context.Context, want mvcc.Thresholds) error {
	done := make(chan error, 1)
	defer c.cfg.Compactor.Await(want, func(err error) { done <- ClientError(err) })()
	for {
		select {
		case err := <-done:
			return err
		default:
		}
		damaged, changed := c.cfg.Ranges.Damaged.List()
		if err := c.blocked(damaged, want); err != nil {
			return err
		}
		select {
		case err := <-done:
			return err
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		}
	}
}

// CanHash reports whether this node has a usable replica of every range.
func (c *Compactions) CanHash() bool { return c.cfg.Ranges.Readers.Have([]rangepb.Span{{}}) }

// Hash returns the hash that this node took before the compaction at rev, or nil. It waits for one
// that is still to be taken.
func (c *Compactions) Hash(ctx context.Context, rev, compacted int64) (*mvcc.CompactionHash, error) {
	store := c.cfg.Store
	if compacted > 0 { // the cut that announces it may still be on its way
		store.CompactionHashes.Observe(compacted)
	}
	h, pending := store.CompactionHashes.Get(rev)
	if !pending {
		return h, nil
	}
	if err := c.Wait(ctx, rev); err != nil {
		return nil, err
	}
	h, _ = store.CompactionHashes.Get(rev)
	return h, nil
}

// ServeHash is Hash for another node.
func (c *Compactions) ServeHash(ctx context.Context, r *placementpb.CompactionHashRequest) (*placementpb.CompactionHashResponse, error) {
	if err := placementpb.CheckCluster(c.cfg.ClusterID, r.ClusterId); err != nil {
		return nil, err
	}
	h, err := c.Hash(ctx, r.Revision, r.Compacted)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if h == nil {
		return nil, status.Errorf(codes.NotFound, "no hash of a compaction at revision %d", r.Revision)
	}
	return &placementpb.CompactionHashResponse{Hash: h.Hash, Previous: h.Previous}, nil
}
