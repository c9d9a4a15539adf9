// Package survival counts the failures of nodes and of zones that a Raft group outlasts. It knows only the zones of the voters.
package survival

import (
	"cmp"
	"slices"
)

// Failures is how many a group outlasts, whichever members or zones they hit.
type Failures struct{ Nodes, Zones int }

// Below reports whether f is less than other in either respect.
func (f Failures) Below(other Failures) bool { return f.Nodes < other.Nodes || f.Zones < other.Zones }

// Least returns the lower of two in each respect.
func (f Failures) Least(other Failures) Failures {
	return Failures{min(f.Nodes, other.Nodes), min(f.Zones, other.Zones)}
}

// Of returns what a group with so many voters outlasts, of which those in some zones work. A member without a zone
// may be in any, so it fails with the first.
func Of(zones []string, voters int) Failures {
	spare := len(zones) - (voters/2 + 1)
	f := Failures{Nodes: max(spare, 0)}
	var sizes []int
	for i, zone := range zones {
		switch {
		case zone == "":
			spare--
		case slices.Index(zones, zone) == i:
			sizes = append(sizes, MembersIn(zones, zone))
		}
	}
	slices.Sort(sizes)
	for _, size := range slices.Backward(sizes) {
		if spare -= size; spare >= 0 {
			f.Zones++
		}
	}
	return f
}

// Spread fills the seats of a group, of which some are taken, from the members in the available zones. It returns the zones of
// the voters that outlast most.
func Spread(taken, available []string, seats int) []string {
	taken, available = slices.Clone(taken), slices.Clone(available)
	crowding := func(zone string) int {
		if zone == "" {
			return seats
		}
		return MembersIn(taken, zone)
	}
	for len(taken) < seats && len(available) > 0 {
		zone := slices.MinFunc(available, func(a, b string) int { return cmp.Compare(crowding(a), crowding(b)) })
		at := slices.Index(available, zone)
		available, taken = slices.Delete(available, at, at+1), append(taken, zone)
	}
	return taken
}

// MembersIn counts how often a zone is among those of some members.
func MembersIn(zones []string, zone string) (n int) {
	for _, z := range zones {
		if z == zone {
			n++
		}
	}
	return n
}
