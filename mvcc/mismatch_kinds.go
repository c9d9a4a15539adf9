package mvcc

// This file describes derived state that differs from the versions from which it was computed.

// MismatchKind names a kind of state that the store computes from version rows.
type MismatchKind string

// The kinds of derived state. Logs and metrics show their values.
const (
	MismatchCounts MismatchKind = "counts"
	MismatchEvents MismatchKind = "revision-index"
	MismatchLeases MismatchKind = "lease-index"
	MismatchHeads  MismatchKind = "head-rows"
	MismatchRecent MismatchKind = "recent-versions"
	// MismatchDeletion is the count in a span deletion, which comes from the node that evaluated it.
	MismatchDeletion MismatchKind = "deletion-count"
)

// MismatchKinds returns all kinds of derived state.
func MismatchKinds() []MismatchKind {
	return []MismatchKind{MismatchCounts, MismatchEvents, MismatchLeases, MismatchHeads, MismatchRecent, MismatchDeletion}
}

// Mismatch describes derived state that differs from the versions. The store goes by the versions.
type Mismatch struct {
	Kind MismatchKind
	// [Start, End) holds the affected keys. A nil End is the end of the keyspace.
	Start, End []byte
	Detail     string
	// Inherited marks a span deletion that was already pending when the store was opened. Releases
	// up to 0.5.0 stopped their replicas over such a deletion.
	Inherited bool
}
