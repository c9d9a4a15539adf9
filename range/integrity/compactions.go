package integrity

import (
	"context"
	"errors"
	"math"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// ErrBlocked means that the garbage of a compaction stays, because a corrupt range has not applied
// what came before it, or lacks some of its events.
var ErrBlocked = errors.New("a corrupt range blocks physical compaction")

// Compactions keeps the compactor from passing a local replica that is corrupt or new, and serves
// the hashes that are taken before each compaction.
type Compactions struct {
	cfg         *Config
	newReplicas newReplicas
}

func (c *Compactions) connect(cfg *Config) {
	c.cfg = cfg
	r := &c.newReplicas
	r.settled, r.arriving = c.settled, cfg.Routes.Arriving
	r.complete = func() bool { return c.indexed() >= cfg.Store.Forgotten() }
}

// indexed returns the revision up to which the frontier has passed and no deletion is pending.
func (c *Compactions) indexed() int64 {
	return min(c.cfg.Frontier.Complete(nil, nil), c.cfg.Store.PendingFrom()-1)
}

// Complete returns the revision up to which the revision index has all events.
func (c *Compactions) Complete() int64 {
	_, applied := c.corruptBehind()
	return min(c.indexed(), applied)
}

// Hold reports whether the compactor must wait for a new replica, or for the revision index.
func (c *Compactions) Hold() bool { return c.newReplicas.hold() || c.cfg.Store.Reindexing() }

// Loaded takes a replica that was found at startup. It may have been catching up when the node
// stopped.
func (c *Compactions) Loaded(rangeID uint64) {
	if _, ok := c.cfg.Ranges.Readers.Resolved(rangeID); ok && c.cfg.Routes.HasOthers(c.cfg.Ranges.Readers.Descriptor(rangeID)) {
		c.newReplicas.add(rangeID)
	}
}

// Installing holds the compactor back for a snapshot: see host.SnapshotConfig.Installing.
func (c *Compactions) Installing(rangeID uint64) (done func()) {
	done = c.newReplicas.install(rangeID)
	c.cfg.Compactor.AwaitStep()
	return done
}

// settled reports whether the proxy knows the state of a local replica. A snapshot can arrive
// before the cut that lists its replica. After that cut the replica serves, counts as arriving, or
// has been removed again.
func (c *Compactions) settled(id uint64) bool {
	local := c.cfg.Ranges.Readers.Descriptor(id)
	if !c.cfg.Routes.HasOthers(local) || c.cfg.Ranges.Damaged.Has(id) {
		return true
	}
	known := c.cfg.Routes.Shared(id)
	return known != nil && known.ReplicaSetVersion >= local.ReplicaSetVersion
}

// corruptBehind returns the corrupt range that has applied least of what others have, and up to
// which revision. The frontier does not tell, because it follows the other nodes. Without such a
// range the revision is the largest there is.
func (c *Compactions) corruptBehind() (id uint64, applied int64) {
	ranges := c.cfg.Ranges
	applied = math.MaxInt64
	ids, _ := ranges.Damaged.List()
	dir := c.cfg.Directory()
	if dir == nil {
		return 0, applied
	}
	for _, one := range ids {
		d := ranges.Readers.Descriptor(one)
		if d == nil {
			d = dir.ByID(one)
		}
		if d == nil {
			continue
		}
		resolved, _ := ranges.Readers.Resolved(one)
		// It may have been split since.
		for _, p := range dir.Pieces([]mvcc.Access{{Start: d.Start, End: d.Span().End}}) {
			if resolved < applied && c.cfg.Frontier.Taken(p.Span()) > resolved {
				id, applied = one, resolved
			}
		}
	}
	return id, applied
}

// blocked returns the error of a corrupt range that keeps the compaction at rev from finishing,
// because it holds the frontier back or has a large deletion that is not written out.
func (c *Compactions) blocked(damaged []uint64, rev int64) error {
	if c.cfg.Store.Forgotten() < rev {
		// Compactions that were asked for since are done together with this one.
		if err := c.cfg.Ranges.Blocked(max(rev, c.cfg.Compactor.Wanted())); err != nil {
			err.Err = ErrBlocked
			return err
		}
	}
	if len(damaged) == 0 {
		return nil
	}
	if id, applied := c.corruptBehind(); applied < rev && c.cfg.Store.Forgotten() < rev {
		return &rangepb.Error{Kind: rangepb.Corrupt, RangeID: id, Err: ErrBlocked}
	}
	lagging := c.cfg.Frontier.Lagging()
	for _, id := range damaged {
		if _, found := slices.BinarySearch(lagging, id); found {
			return &rangepb.Error{Kind: rangepb.Corrupt, RangeID: id, Err: ErrBlocked}
		}
	}
	return nil
}

// Wait waits, on behalf of a request, until the garbage of a compaction is removed here. It fails
// at once if a corrupt range prevents that.
func (c *Compactions) Wait(ctx context.Context, rev int64) error {
	done := make(chan error, 1)
	c.cfg.Compactor.WhenRemoved(rev, func(err error) { done <- ClientError(err) })
	for {
		select {
		case err := <-done:
			return err
		default:
		}
		damaged, changed := c.cfg.Ranges.Damaged.List()
		if err := c.blocked(damaged, rev); err != nil {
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
	if err := c.cfg.checkCluster(r.ClusterId); err != nil {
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
