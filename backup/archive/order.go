package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/durable"
)

// extent is what the summaries of a backup say about its age. The number in an ID is not enough: it
// restarts in each directory, and a bucket may hold the files of several.
type extent struct {
	id     string
	number int
	// first and last are the outermost summaries that can be read, also beyond a gap. They are nil
	// if there is none.
	first, last *Summary
	// unread is why a file that may be intact was passed over. The backup may then end later than last.
	unread error
	// merged is true if the location shows that a number was given out twice, in several directories.
	merged bool
}

func numberOf(id string) int {
	digits, _, _ := strings.Cut(id, "-")
	number, _ := strconv.Atoi(digits) // It is 0 for a lineage that is no ID.
	return number
}

// extent reads two files of an intact chain.
func (c chain) extent() (e extent, err error) {
	read := func(o Object) *Summary {
		f, failed := c.location.readSummary(o)
		if durable.IsNewer(failed) || errors.Is(failed, ErrUnavailable) || errors.Is(failed, context.Canceled) {
			err = failed
		} else if failed != nil && !errors.Is(failed, ErrDamaged) {
			e.unread = failed
		}
		if failed != nil || f.Name() != o.Name {
			return nil
		}
		return &f.Summary
	}
	e = extent{id: c.id, number: numberOf(c.id)}
	for i := 0; i < len(c.objects) && e.first == nil && err == nil; i++ {
		e.first = read(c.objects[i])
	}
	for i := len(c.objects) - 1; i >= 0 && e.first != nil && e.last == nil && err == nil; i-- {
		e.last = read(c.objects[i])
	}
	if e.last == nil {
		e.first = nil // It was deleted meanwhile.
	}
	return e, err
}

func extentsOf(chains []chain) (all []extent, _ error) {
	for _, c := range chains {
		e, err := c.extent()
		if err != nil {
			return nil, err
		}
		all = append(all, e)
	}
	if slices.Contains(slices.Collect(maps.Values(ownersOf(all))), "") {
		for i := range all {
			all[i].merged = true
		}
	}
	return all, nil
}

// claims reports whether two of the revision, the time and the number say that e is newer than
// other. Each alone can mislead: after a rollback, with a wrong clock, and in merged directories. The
// first two can mislead together, so they overrule the number only in a directory that is known to be merged.
func (e extent) claims(other extent) bool {
	a, b := e.last, other.last
	higher := a.ClusterID == b.ClusterID && a.Revision >= b.Revision
	numbered := e.number > other.number
	switch {
	case higher && a.Time.After(b.Time) && (numbered || e.merged):
		return true
	case a.ClusterID == b.ClusterID && a.Lineage == b.Lineage:
		return higher && numbered
	}
	return numbered && e.first.Time.After(b.Time)
}

// supersedes reports whether e is newer than other beyond doubt. Both must have summaries.
func (e extent) supersedes(other extent) bool { return e.claims(other) && !other.claims(e) }

func (e extent) String() string {
	return fmt.Sprintf("%s (cluster %x, revision %d, saved at %s)", e.id, e.last.ClusterID, e.last.Revision, e.last.Time.UTC().Format(time.RFC3339))
}

// ranking orders the backups of a directory.
type ranking struct {
	// order has positions in the list that was ranked, from the oldest backup to the newest.
	order []int
	// leading are those of order that no other backup supersedes. The newest is known if there is
	// only one.
	leading []int
}

// rank puts a backup without summaries last, unless the numbers show that another followed it.
func rank(all []extent) (r ranking) {
	var known, followed, unknown []int
	successor := successors(all)
	for i, e := range all {
		switch {
		case e.last != nil:
			known = append(known, i)
		case successor(e):
			followed = append(followed, i)
		default:
			unknown = append(unknown, i)
		}
	}
	slices.SortStableFunc(known, func(i, j int) int {
		if all[i].merged {
			return all[i].last.Time.Compare(all[j].last.Time)
		}
		return cmp.Compare(all[i].number, all[j].number)
	})
	// Correct the order where clocks differed. supersedes is only a partial order, so no sort can.
	for i := range known {
		for j := i; j > 0 && all[known[j-1]].supersedes(all[known[j]]); j-- {
			known[j-1], known[j] = known[j], known[j-1]
		}
	}
	for at, i := range known {
		superseded := slices.ContainsFunc(known[at+1:], func(j int) bool { return all[j].supersedes(all[i]) })
		if !superseded || all[i].supersedes(all[known[len(known)-1]]) {
			r.leading = append(r.leading, i)
		}
	}
	r.order, r.leading = slices.Concat(followed, known, unknown), append(r.leading, unknown...)
	return r
}

// successors returns a test of whether a backup was followed by another in its own directory: the
// next number exists, and nothing shows that its own number was given out twice.
func successors(all []extent) func(extent) bool {
	present, owners := make(map[int]bool), ownersOf(all)
	for _, e := range all {
		present[e.number] = true
	}
	return func(e extent) bool { return present[e.number+1] && owners[e.number] == e.id }
}

// ownersOf returns the ID that has each number, among the backups and their lineages, or "" if several have it.
func ownersOf(all []extent) map[int]string {
	owners := make(map[int]string)
	own := func(id string) {
		if owner, taken := owners[numberOf(id)]; !taken {
			owners[numberOf(id)] = id
		} else if owner != id {
			owners[numberOf(id)] = ""
		}
	}
	for _, e := range all {
		own(e.id)
		if e.last != nil && numberOf(e.last.Lineage) > 0 {
			own(e.last.Lineage)
		}
	}
	return owners
}

// newest returns the position of the extent that a restore takes, or of one without summaries that may be the
// newest. Errors: ErrAmbiguous if their order is unclear, or if they are of several clusters.
func newest(all []extent) (int, error) {
	leading := rank(all).leading
	last := leading[len(leading)-1]
	if all[last].last == nil {
		return last, nil
	}
	rivals := rivalsOf(all[last], all)
	if len(rivals) == 0 && len(leading) > 1 {
		rivals = []extent{all[leading[len(leading)-2]]}
	}
	if len(rivals) > 0 {
		return 0, ambiguous(all[last], rivals)
	}
	return last, nil
}

// survey is like scan, and also reads the extent of each chain.
func (l *Location) survey() (chains []chain, extents []extent, strays []string, err error) {
	if chains, strays, err = l.scan(); err == nil {
		extents, err = extentsOf(chains)
	}
	return chains, extents, strays, err
}
