// Package bump chooses the revision at which a cluster continues after it has lost writes: by a restore, a recovery or a
// forced promotion. Clients may have seen the lost revisions, so the new one must be above them all.
//
// Each dated revision of the lost history gives a line: the revision, plus an allowance for each millisecond since. The
// result is the highest line. A cluster writes more slowly than a line rises, so that is normally the line of its oldest
// date. All copies of the data share that date, and a bumped cluster begins on that line. So a later bump is above an
// earlier one, even if it starts from another copy.
//
// The package reads no clock.
package bump

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/internal/clock"
)

const (
	// Least is below the result of every bump. Lines begin there at the lowest, which leaves a young cluster room for a
	// burst of writes or a small error of a clock.
	Least = 1_000_000_000
	// fastPerMs is the allowance up to the knee, which a line reaches after 28 years.
	fastPerMs = 100
	// knee keeps revisions below 1e14, because Lua's JSON encoder keeps 14 digits.
	knee = 90_000_000_000_000
	// leastRoom is how far a line that begins near the knee or above it still rises at the fast rate.
	leastRoom = 100_000_000_000
	// slowPerMs is added without a limit, so that a later bump is always higher.
	slowPerMs = 1
	dayMs     = 24 * 60 * 60 * 1000
)

// Revision returns the revision at which to continue. known is the highest revision of the data, and dates are the
// result of Basis. They may be empty.
func Revision(known int64, dates clock.Marks, nowUnixMs int64) int64 {
	newest := clock.Mark{Revision: known}
	if len(dates) > 0 {
		newest.UnixMs = dates[len(dates)-1].UnixMs
	}
	revision := Line(newest, nowUnixMs)
	for _, m := range dates {
		revision = max(revision, Line(m, nowUnixMs))
	}
	return revision
}

// Line returns a revision that a cluster has not passed by now, if it was at a mark. A date that is 0, or not before
// now, is not believed, because nothing shows which of the two clocks is wrong. The age then counts from the start of
// yesterday.
func Line(m clock.Mark, nowUnixMs int64) int64 {
	ageMs := nowUnixMs - m.UnixMs
	if m.UnixMs == 0 || ageMs <= 0 {
		ageMs = dayMs + nowUnixMs%dayMs
	}
	from := max(m.Revision, Least)
	room := max(knee-from, leastRoom)
	return from + min(ageMs*fastPerMs, room) + ageMs*slowPerMs
}

// Present returns Revision for a running cluster, by its own clock. Its dates end with the present. The result is 0
// if there are none.
func Present(dates clock.Marks) int64 {
	if len(dates) == 0 {
		return 0
	}
	last := dates[len(dates)-1]
	return Revision(last.Revision, dates, last.UnixMs+1)
}

// maxLead is how far a client may be ahead of a bumped cluster. It is what a line rises in a second.
const maxLead = 1000 * fastPerMs

// IsOfLostHistory reports whether a client has a revision from another restore, which a wrong clock has put above this
// one. Only a cluster that is compacted as by a bump concludes that. Any other takes it for a future revision, as etcd does.
func IsOfLostHistory(revision, current, compacted int64) bool {
	return compacted >= Least && revision-current > maxLead
}

// Basis joins the marks of any histories into the few that decide a bump. It keeps the latest date, which may
// contradict the clock. It sorts its argument.
func Basis(marks []clock.Mark) (basis clock.Marks) {
	marks = slices.DeleteFunc(marks, func(m clock.Mark) bool { return m.UnixMs <= 0 || m.Revision <= 0 })
	slices.SortFunc(marks, func(a, b clock.Mark) int {
		return cmp.Or(cmp.Compare(a.UnixMs, b.UnixMs), cmp.Compare(b.Revision, a.Revision))
	})
	marks = slices.CompactFunc(marks, func(a, b clock.Mark) bool { return a.UnixMs == b.UnixMs })
	var highest int64
	for i, m := range marks {
		highest = max(highest, m.Revision)
		if len(basis) == 0 || i == len(marks)-1 || overtakes(m, basis[len(basis)-1]) {
			basis = append(basis, clock.Mark{UnixMs: m.UnixMs, Revision: highest})
		}
	}
	return basis
}

// overtakes reports whether the line of a mark is ever above that of an earlier one.
func overtakes(m, earlier clock.Mark) bool {
	if m.Revision <= knee-leastRoom {
		return m.Revision > Line(earlier, m.UnixMs)
	}
	return m.Revision > earlier.Revision+(m.UnixMs-earlier.UnixMs)*slowPerMs
}
