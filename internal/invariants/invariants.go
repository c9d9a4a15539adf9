// Package invariants switches on the checks that compare each cache, hint and skip with the plain
// computation. They are compiled in by the build tag hawser_invariants. The tag is not named
// invariants, because that would switch on Pebble's checks too.
//
// Call a check under "if invariants.Enabled", so that other builds pay nothing. It must never
// change an answer or fill a cache.
package invariants

import "fmt"

// Failf panics with a difference that a check has found.
func Failf(format string, args ...any) {
	panic("invariant violated: " + fmt.Sprintf(format, args...))
}
