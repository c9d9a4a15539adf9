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
	number int
	// first and last are the outermost files that can be read, also beyond a gap. They are nil
	// if there is none.
	first, last *File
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

// outline finds the backup's extent, for which it reads two files of an intact chain. They become its Files,
// unless the names or these two show a problem.
func (b *Backup) outline() (err error) {
	read := func(o Object) *File {
		f, failed := b.location.readSummary(o)
		if durable.IsNewer(failed) || errors.Is(failed, ErrUnavailable) || errors.Is(failed, context.Canceled) {
			err = failed
		} else if failed != nil && !errors.Is(failed, ErrDamaged) {
			b.unread = failed
		}
		if failed != nil || f.Name() != o.Name {
			return nil
		}
		return f
	}
	end := len(b.objects) - 1
	for i := 0; i <= end && b.first == nil && err == nil; i++ {
		b.first = read(b.objects[i])
	}
	for i := end; i >= 0 && b.first != nil && b.last == nil && err == nil; i-- {
		b.last = read(b.objects[i])
	}
	if b.last == nil {
		b.first = nil // It was deleted meanwhile.
	} else if b.first.Sequence == 0 && b.last.Sequence == end && b.objects[end].Name == b.last.Name() {
		b.Files = []*File{b.first, b.last}
	}
	return err
}

// outlineAll outlines the backups of a location, and finds out whether that was merged.
func outlineAll(all []*Backup) error {
	for _, b := range all {
		if err := b.outline(); err != nil {
			return err
		}
	}
	merged := slices.Contains(slices.Collect(maps.Values(ownersOf(all))), "")
	for _, b := range all {
		b.merged = merged
	}
	return nil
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
	case a.history() == b.history():
		return higher && numbered
	}
	return numbered && e.first.Time.After(b.Time)
}

// supersedes reports whether e is newer than other beyond doubt. Both must have summaries.
func (e extent) supersedes(other extent) bool { return e.claims(other) && !other.claims(e) }

// describe names a backup that has summaries.
func (b *Backup) describe() string {
	return fmt.Sprintf("%s (cluster %x, revision %d, saved at %s)", b.ID, b.last.ClusterID, b.last.Revision, b.last.Time.UTC().Format(time.RFC3339))
}

// ranking orders the backups of a directory.
type ranking struct {
	// order has them from the oldest to the newest.
	order []*Backup
	// leading are those of order that no other backup supersedes. The newest is known if there is
	// only one.
	leading []*Backup
}

// rank puts a backup without summaries last, unless another followed it in its own directory: the
// next number exists, and nothing shows that its own number was given out twice.
func rank(all []*Backup) (r ranking) {
	var known, followed, unknown []*Backup
	owners := ownersOf(all)
	for _, b := range all {
		switch {
		case b.last != nil:
			known = append(known, b)
		case owners[b.number] == b.ID && slices.ContainsFunc(all, func(next *Backup) bool { return next.number == b.number+1 }):
			followed = append(followed, b)
		default:
			unknown = append(unknown, b)
		}
	}
	slices.SortStableFunc(known, func(a, b *Backup) int {
		if a.merged {
			return a.last.Time.Compare(b.last.Time)
		}
		return cmp.Compare(a.number, b.number)
	})
	// Correct the order where clocks differed. supersedes is only a partial order, so no sort can.
	for i := range known {
		for j := i; j > 0 && known[j-1].supersedes(known[j].extent); j-- {
			known[j-1], known[j] = known[j], known[j-1]
		}
	}
	for i, b := range known {
		superseded := slices.ContainsFunc(known[i+1:], func(later *Backup) bool { return later.supersedes(b.extent) })
		if !superseded || b.supersedes(known[len(known)-1].extent) {
			r.leading = append(r.leading, b)
		}
	}
	r.order, r.leading = slices.Concat(followed, known, unknown), append(r.leading, unknown...)
	return r
}

// ownersOf returns the ID that has each number, among the backups and their lineages, or "" if several have it.
func ownersOf(all []*Backup) map[int]string {
	owners := make(map[int]string)
	own := func(id string) {
		if owner, taken := owners[numberOf(id)]; !taken {
			owners[numberOf(id)] = id
		} else if owner != id {
			owners[numberOf(id)] = ""
		}
	}
	for _, b := range all {
		own(b.ID)
		if b.last != nil && numberOf(b.last.Lineage) > 0 {
			own(b.last.Lineage)
		}
	}
	return owners
}

// newest returns the backup that a restore takes, or one without summaries that may be the newest.
// Errors: ErrAmbiguous if their order is unclear, or if they are of several clusters.
func newest(all []*Backup) (*Backup, error) {
	r := rank(all)
	latest := r.leading[len(r.leading)-1]
	if latest.last == nil {
		return latest, nil
	}
	rivals := rivalsOf(latest, r.order)
	if len(rivals) == 0 && len(r.leading) > 1 {
		rivals = []*Backup{r.leading[len(r.leading)-2]}
	}
	if len(rivals) > 0 {
		return nil, ambiguous(latest, rivals)
	}
	return latest, nil
}

// survey is like scan, and also outlines each backup.
func (l *Location) survey() (backups []*Backup, strays []string, err error) {
	if backups, strays, err = l.scan(); err == nil {
		err = outlineAll(backups)
	}
	return backups, strays, err
}
