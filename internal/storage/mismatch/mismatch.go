// Package mismatch describes derived state that differs from the versions from which it was computed.
package mismatch

// Kind names a kind of state that the store computes from version rows.
type Kind string

// The kinds of derived state. Logs and metrics show their values.
const (
	Counts Kind = "counts"
	Events Kind = "revision-index"
	Leases Kind = "lease-index"
	Heads  Kind = "head-rows"
	Recent Kind = "recent-versions"
	// Deletion is the count in a span deletion, which comes from the node that evaluated it.
	Deletion Kind = "deletion-count"
)

// Kinds returns all kinds of derived state.
func Kinds() []Kind {
	return []Kind{Counts, Events, Leases, Heads, Recent, Deletion}
}

// Report describes derived state that differs from the versions. The store goes by the versions.
type Report struct {
	Kind Kind
	// [Start, End) holds the affected keys. A nil End is the end of the keyspace.
	Start, End []byte
	Detail     string
	// Inherited marks a span deletion that was already pending when the store was opened. Releases
	// up to 0.5.0 stopped their replicas over such a deletion.
	Inherited bool
}
