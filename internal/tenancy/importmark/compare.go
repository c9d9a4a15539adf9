package importmark

import (
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// This file has the rules for imported versions without source revisions. Either the import has not kept them, or a
// copy by release 0.6.0 has lost them.

// ErrLost tells a filter that FilterUndecided has failed from a read of history that is gone. A newer state does not help.
var ErrLost = errors.New("the key has lost its source revision")

// OfSource reports whether a revision in a tenant's request may come from the source of its import. Clients
// often add one to a revision.
func OfSource(revision, ceiling int64) bool {
	return ceiling > 0 && revision > 0 && revision <= ceiling+1
}

// MarkCompare marks a tenant's compare if it could hold only because the import, which ended at a revision, has
// raised the mod revisions above the ceiling.
func MarkCompare(c *pb.Compare, ceiling, ended int64) {
	if holdsIfRaised(c) && OfSource(c.GetModRevision(), ceiling) {
		addNumber(c, Field, uint64(ended))
	}
}

// GuardCompare is MarkCompare for a tenant that keeps source revisions. Its mark concerns only versions that lack one.
func GuardCompare(c *pb.Compare, ceiling, ended int64) {
	if holdsIfRaised(c) && OfSource(c.GetModRevision(), ceiling) {
		addNumber(c, LostField, uint64(ended))
	}
}

// GuardRange is GuardCompare for a range, whose max_mod_revision could hide such versions.
func GuardRange(r *pb.RangeRequest, ceiling, ended int64) {
	if OfSource(r.MaxModRevision, ceiling) && !r.CountOnly {
		addNumber(r, LostField, uint64(ended))
	}
}

// Guarded reports whether GuardRange has marked a range, which may be nil.
func Guarded(r *pb.RangeRequest) bool { return r.GetMaxModRevision() != 0 && number(r, LostField) != 0 }

// CopyGuard gives a new range the mark of another.
func CopyGuard(to, from *pb.RangeRequest) {
	if Guarded(from) {
		addNumber(to, LostField, number(from, LostField))
	}
}

// Undecided reports whether a compare needs the mod revision that a live key had at the source, and lacks it.
func Undecided(c *pb.Compare, createRevision, modRevision, sourceRevision int64) bool {
	if !holdsIfRaised(c) || !mayHaveBeenRaisedPast(c.GetModRevision(), createRevision, modRevision) {
		return false
	}
	return modRevision <= int64(number(c, Field)) || sourceRevision == 0 && modRevision <= int64(number(c, LostField))
}

// FilterUndecided is Undecided for the max_mod_revision of a range, which may be nil.
func FilterUndecided(r *pb.RangeRequest, kv *mvccpb.KeyValue) bool {
	return mayHaveBeenRaisedPast(r.GetMaxModRevision(), kv.CreateRevision, kv.ModRevision) &&
		kv.ModRevision <= int64(number(r, LostField)) && SourceOf(kv) == 0
}

// mayHaveBeenRaisedPast reports whether an imported version is above a revision, and may not have been at the source.
// All that is known of its mod revision there is that it was not below the create revision.
func mayHaveBeenRaisedPast(revision, createRevision, modRevision int64) bool {
	return createRevision <= revision && revision < modRevision
}

func holdsIfRaised(c *pb.Compare) bool {
	return c.GetTarget() == pb.Compare_MOD && (c.Result == pb.Compare_GREATER || c.Result == pb.Compare_NOT_EQUAL)
}
