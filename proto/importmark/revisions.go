package importmark

import (
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// ErrImportLost tells a filter that FilterUndecided has failed from a read of history that is gone. A newer state does not help.
var ErrImportLost = errors.New("the key has lost its source revision")

// Revisions says what the mod revisions in a request of an imported tenant mean. With the zero value they are the
// cluster's own. An imported version may lack its source revision: either the import has not kept them, or a copy by
// release 0.6.0 has lost them.
type Revisions struct {
	// Shown makes filters, sorts and compares apply to the source revision of a version that has one.
	Shown bool
	// Ceiling bounds the source's revisions. Ended is the revision at which the import has ended.
	Ceiling, Ended int64
}

// Choose returns the mod revision that counts, of a version's own and its source revision, which may be 0.
func (r Revisions) Choose(own, source int64) int64 {
	if r.Shown && source != 0 {
		return source
	}
	return own
}

// Of is Choose for a key-value.
func (r Revisions) Of(kv *mvccpb.KeyValue) int64 {
	if r.Shown {
		return Shown(kv)
	}
	return kv.ModRevision
}

// OfSource reports whether a revision in a request may come from the source. Clients often add one to a revision.
func (r Revisions) OfSource(revision int64) bool {
	return r.Ceiling > 0 && revision > 0 && revision <= r.Ceiling+1
}

// doubts reports whether a compare could hold only because the import has raised the mod revisions above the ceiling.
func (r Revisions) doubts(c *pb.Compare) bool {
	return r.OfSource(c.GetModRevision()) && c.Target == pb.Compare_MOD && (c.Result == pb.Compare_GREATER || c.Result == pb.Compare_NOT_EQUAL)
}

// Guards reports whether the max_mod_revision of a range, which may be nil, could hide versions that have lost their source revisions.
func (r Revisions) Guards(q *pb.RangeRequest) bool {
	return r.Shown && r.OfSource(q.GetMaxModRevision()) && !q.CountOnly
}

// Undecided reports whether a compare needs the mod revision that a live key had at the source, and lacks it.
func (r Revisions) Undecided(c *pb.Compare, createRevision, modRevision, sourceRevision int64) bool {
	return r.doubts(c) && r.mayHaveRaisedPast(c.GetModRevision(), createRevision, modRevision) && (!r.Shown || sourceRevision == 0)
}

// FilterUndecided is Undecided for the max_mod_revision of a range, which may be nil.
func (r Revisions) FilterUndecided(q *pb.RangeRequest, kv *mvccpb.KeyValue) bool {
	return r.Guards(q) && r.mayHaveRaisedPast(q.MaxModRevision, kv.CreateRevision, kv.ModRevision) && SourceOf(kv) == 0
}

// mayHaveRaisedPast reports whether the import has written a version above a revision that may not have been so at the source.
// All that is known of its mod revision there is that it was not below the create revision.
func (r Revisions) mayHaveRaisedPast(revision, createRevision, modRevision int64) bool {
	return createRevision <= revision && revision < modRevision && modRevision <= r.Ended
}
