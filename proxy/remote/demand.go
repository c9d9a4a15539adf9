package remote

import (
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// IsRemote reports whether a descriptor has replicas only on other nodes.
func (r *Ranges) IsRemote(d *rangepb.RangeDescriptor) bool {
	return r.cfg.Local == nil || r.HasOthers(d) && d.ReplicaOn(r.cfg.NodeID) == nil
}

// ResolvedAll asks replicas on other nodes what they have resolved of the pieces that are not here, all at once.
// It sets their Resolve, and then calls each for them. It blocks.
func (r *Ranges) ResolvedAll(pieces []rangepb.Piece, each func(rangeID uint64, resolved int64)) error {
	var there []*rangepb.Piece
	for i := range pieces {
		if !r.IsHere(pieces[i].RangeID) {
			there = append(there, &pieces[i])
		}
	}
	err := r.parallel(len(there), aheadCounts, func(i int) error {
		p := there[i]
		p.Resolve = r.knownOf(p.RangeID).resolved // no replica that is behind the one that was read last
		out, err := r.read(r.ctx, p, newest, r.cfg.ChunkBytes, &rangepb.ReadOp{Span: pointOf(p.Start), KeysOnly: true})
		p.Resolve = out.GetResolved()
		return err
	})
	if err != nil {
		return err
	}
	for _, p := range there {
		each(p.RangeID, p.Resolve)
	}
	return nil
}

// DemandChanged starts or ends the feeds of ranges that have become wanted or unwanted.
func (f *Feeds) DemandChanged(rangeIDs []uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range rangeIDs {
		if d := f.r.cfg.Descriptor(id); d != nil {
			f.followLocked(d)
		}
	}
}

// Count returns the number of ranges whose feed comes from another node.
func (f *Feeds) Count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.mu.feeds)
}

// HasPending reports whether the feed of a range has announced deletions that are not written out.
func (f *Feeds) HasPending(rangeID uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	x := f.mu.feeds[rangeID]
	return x != nil && len(x.pending) > 0
}
