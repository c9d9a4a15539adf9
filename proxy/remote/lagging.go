package remote

import "github.com/hawser-kv/hawser/proto/rangepb"

// lagGraceShare is the part of LostAfter, one in so many, that a local replica has to follow
// another one. After an election, all replicas resolve a revision at about the same time.
const lagGraceShare = 10

// CheckLag takes a revision for which this node has waited too long. If another replica of the
// range has resolved it in the current epoch and the local one has not, the others serve the range
// until the local one has caught up. A range that is stalled everywhere stays here, so serializable
// reads continue. A remote feed moves to the first replica that has the revision.
func (f *Feeds) CheckLag(rangeID uint64, rev int64) {
	r := f.r
	f.seek(rangeID, rev)
	d := r.Shared(rangeID)
	if d == nil || !r.IsHere(rangeID) {
		return
	}
	s := r.searchReplicas(rangeID)
	r.awaitNext(&s, &rangepb.AwaitRequest{ClusterId: r.cfg.ClusterID, RangeId: rangeID, Epoch: d.Epoch, Revision: rev}, func(err error) {
		if err == nil {
			r.cfg.After(r.cfg.LostAfter/lagGraceShare, func() { f.serveElsewhere(d, rev) })
		}
	})
}

// seek asks all other replicas of a range with a remote feed for a revision at once. Move alone would
// try them in turn, and wait at each one that is cut off from its leader. The node of a busy stream has a
// head start, because its link is the slowest.
func (f *Feeds) seek(rangeID uint64, rev int64) {
	f.mu.Lock()
	x := f.mu.feeds[rangeID]
	if x == nil || rev <= f.watch.Taken(x.desc.Span()) {
		f.mu.Unlock()
		return
	}
	m := &rangepb.AwaitRequest{ClusterId: f.r.cfg.ClusterID, RangeId: rangeID, Epoch: x.desc.Epoch, Revision: rev}
	nodes, found := x.sources(f.r.cfg.NodeID), false // found is guarded by f.mu
	source, busy := x.node, f.onBusyStreamLocked(x)
	f.mu.Unlock()
	choose := func(node uint64) {
		f.mu.Lock()
		defer f.mu.Unlock()
		if found || f.mu.feeds[rangeID] != x || f.r.ctx.Err() != nil {
			return
		}
		found = true
		if x.node != node && f.watch.Taken(x.desc.Span()) < rev && x.turnTo(node, f.r.cfg.NodeID) {
			f.askLocked(rangeID, x)
		}
	}
	for _, node := range nodes {
		f.r.awaitNext(&replicaSearch{rangeID: rangeID, nodes: []uint64{node}}, m, func(err error) {
			switch {
			case err != nil:
			case busy && node != source:
				f.r.cfg.After(f.r.cfg.LostAfter/2, func() { choose(node) })
			default:
				choose(node)
			}
		})
	}
}

// serveElsewhere leaves the events up to rev to history, so that the backlog is not sent twice.
func (f *Feeds) serveElsewhere(d *rangepb.RangeDescriptor, rev int64) {
	r := f.r
	if r.ctx.Err() != nil || f.watch.Taken(d.Span()) >= rev && r.serves(d) || !r.fallBehind(d, rev) {
		return
	}
	f.watch.Loaded(d.Span(), rev)
	f.mu.Lock()
	if d := r.Shared(d.RangeId); d != nil {
		f.followLocked(d)
	}
	f.mu.Unlock()
	r.cfg.RetryReads(d.RangeId)
}

// fallBehind makes a range arriving until its replica has resolved rev. It reports false if the
// range is no longer here under this descriptor.
func (p *places) fallBehind(d *rangepb.RangeDescriptor, rev int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.mu.ranges[d.RangeId]
	if x == nil || x.presence != here || x.desc != d {
		return false
	}
	fed := max(x.fed, rev)
	p.setLocked(d.RangeId, &place{desc: d, presence: arriving, fed: fed, fedBefore: fed})
	return true
}
