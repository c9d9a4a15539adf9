package access

// This file has personal permits (R9). A plain permit is an auth revision, and any change makes it
// stale. A personal one also names a user, and holds until a change concerns that user:
//
//	0 | depends on the tenants (1 bit) | hash of the user's name (22 bits, not 0) | auth revision (40 bits)
//
// Users with the same hash only restart each other's requests.

const (
	revisionBits = 40
	subjectBits  = 22
	onTenants    = 1 << (revisionBits + subjectBits)
	// maxChanged bounds the users that a PermitHistory remembers. Beyond it, all permits become stale once.
	maxChanged = 1 << 16
)

// subjectOf is FNV-1a, reduced to the subjects.
func subjectOf(user string) uint64 {
	sum := uint32(2166136261)
	for i := range len(user) {
		sum = (sum ^ uint32(user[i])) * 16777619
	}
	return 1 + uint64(sum)%(1<<subjectBits-1)
}

// PersonalPermit returns the permit of a user's request that was allowed under a plain one. With tenants set, it also
// becomes stale when a tenant is created, removed or given a lease secret.
func PersonalPermit(plain uint64, user string, tenants bool) uint64 {
	if plain == 0 || plain>>revisionBits != 0 {
		return plain
	}
	personal := subjectOf(user)<<revisionBits | plain
	if tenants {
		personal |= onTenants
	}
	return personal
}

// PlainPermit returns the plain permit from which one was made.
func PlainPermit(permit uint64) uint64 {
	if permit>>63 != 0 {
		return permit
	}
	return permit & (1<<revisionBits - 1)
}

// PermitHistory knows whom the auth changes after some revision have concerned.
type PermitHistory struct {
	// since is that revision, and tenants that of the last TenantsChanged.
	since, tenants uint64
	// changed has the revision of each subject's last change.
	changed map[uint64]uint64
}

// PermitSince returns a history that begins at an auth revision.
func PermitSince(revision uint64) PermitHistory {
	return PermitHistory{since: revision, changed: map[uint64]uint64{}}
}

// UserChanged records the change that made a revision.
func (h *PermitHistory) UserChanged(user string, revision uint64) {
	if len(h.changed) >= maxChanged {
		*h = PermitSince(revision)
	}
	h.changed[subjectOf(user)] = revision
}

// TenantsChanged records that a tenant was created, removed or given a lease secret.
func (h *PermitHistory) TenantsChanged(revision uint64) { h.tenants = revision }

// Holds reports whether a permit is good in the state that has the plain permit current.
func (h *PermitHistory) Holds(permit, current uint64) bool {
	if permit == current {
		return true
	}
	revision, subject := PlainPermit(permit), permit>>revisionBits&(1<<subjectBits-1)
	return subject != 0 && current>>revisionBits == 0 && revision <= current &&
		revision >= max(h.since, h.changed[subject]) && (permit&onTenants == 0 || revision >= h.tenants)
}
