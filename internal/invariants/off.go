//go:build !hawser_invariants

package invariants

// Enabled reports whether this build has the checks.
const Enabled = false
