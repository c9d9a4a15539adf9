package mvcc

// Derived names a kind of state that the store computes from version rows.
type Derived string

// The kinds of derived state. Logs and metrics show their values.
const (
	DerivedCounts Derived = "counts"
	DerivedEvents Derived = "revision-index"
	DerivedLeases Derived = "lease-index"
	DerivedHeads  Derived = "head-rows"
	DerivedRecent Derived = "recent-versions"
	// DerivedDeletion is the count in a span deletion, which comes from the node that evaluated it.
	DerivedDeletion Derived = "deletion-count"
)

// DerivedKinds returns all kinds of derived state.
func DerivedKinds() []Derived {
	return []Derived{DerivedCounts, DerivedEvents, DerivedLeases, DerivedHeads, DerivedRecent, DerivedDeletion}
}

// Mismatch describes derived state that differs from the versions. The store goes by the versions.
type Mismatch struct {
	Kind Derived
	// [Start, End) holds the affected keys. A nil End is the end of the keyspace.
	Start, End []byte
	Detail     string
	// Inherited marks a span deletion that was already pending when the store was opened. Releases
	// up to 0.5.0 stopped their replicas over such a deletion.
	Inherited bool
}

// mismatchReporter is Options.OnMismatch, which may be nil.
type mismatchReporter func(Mismatch)

func (r mismatchReporter) report(m Mismatch) {
	if r != nil {
		r(m)
	}
}
