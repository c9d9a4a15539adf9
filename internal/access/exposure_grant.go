package access

// Grant is one reason for which a user may read a span.
type Grant struct {
	// Tenant is empty if the reason is a role.
	User, Tenant string
	// End is nil at the end of the keyspace.
	Start, End []byte
	// Since is the revision from which the grant holds. If Undated is set, it is only a lower bound.
	Since   int64
	Undated bool
}

// RangeEnd returns End as etcd's requests name it.
func (g Grant) RangeEnd() []byte {
	if g.End == nil {
		return []byte{0}
	}
	return g.End
}

// LastGranted returns the highest Since of some grants, or 0.
func LastGranted(grants []Grant) (revision int64) {
	for _, g := range grants {
		revision = max(revision, g.Since)
	}
	return revision
}
