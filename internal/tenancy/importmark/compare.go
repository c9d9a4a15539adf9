package importmark

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// This file has the rules for an import that has not kept the source's mod revisions.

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

// Undecided reports whether a compare needs the mod revision that a live key had at the source. All that is known
// of it is that it was not below the create revision.
func Undecided(c *pb.Compare, createRevision, modRevision int64) bool {
	return holdsIfRaised(c) && createRevision <= c.GetModRevision() && modRevision <= int64(number(c, Field))
}

func holdsIfRaised(c *pb.Compare) bool {
	return c.GetTarget() == pb.Compare_MOD && (c.Result == pb.Compare_GREATER || c.Result == pb.Compare_NOT_EQUAL)
}
