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

func numberOf(id string) int {
	digits, _, _ := strings.Cut(id, "-")
	number, _ := strconv.Atoi(digits) // It is 0 for a lineage that is no ID.
	return number
}

// outline finds the backup's ends, for which it reads two files of an intact chain. They become its Files,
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

// claims reports whether two of the revision, the time and the number say that b is newer than
// other. Each alone can mislead: after a rollback, with a wrong clock, and in merged directories. The
// first two can mislead together, so they overrule the number only in a directory that is known to be merged.
func (b *Backup) claims(other *Backup) bool {
	own, rival := b.last, other.last
	higher := own.ClusterID == rival.ClusterID && own.Revision >= rival.Revision
	numbered := b.number > other.number
	switch {
	case higher && own.Time.After(rival.Time) && (numbered || b.merged):
		return true
	case own.history() == rival.history():
		return higher && numbered
	}
	return numbered && b.first.Time.After(rival.Time)
}

// supersedes reports whether b is newer than other beyond doubt. Both must have summaries.
func (b *Backup) supersedes(other *Backup) bool { return b.claims(other) && !other.claims(b) }

// describe names a backup that has summaries.
func (b *Backup) describe() string {
	return fmt.Sprintf("%s (cluster %x, revision %d, saved at %s)", b.ID, b.last.ClusterID, b.last.Revision, b.last.Time.UTC().Format(time.RFC3339))
}

// rank orders backups from the oldest to the newest. leading are those that no other supersedes, and the newest
// is known if there is only one. It puts a backup without summaries last, unless another followed it in its own directory: the
// next number exists, and nothing shows that its own number was given out twice.
func rank(all []*Backup) (order, leading []*Backup) {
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
		for j := i; j > 0 && known[j-1].supersedes(known[j]); j-- {
			known[j-1], known[j] = known[j], known[j-1]
		}
	}
	for i, b := range known {
		superseded := slices.ContainsFunc(known[i+1:], func(later *Backup) bool { return later.supersedes(b) })
		if !superseded || b.supersedes(known[len(known)-1]) {
			leading = append(leading, b)
		}
	}
	return slices.Concat(followed, known, unknown), append(leading, unknown...)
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
	order, leading := rank(all)
	latest := leading[len(leading)-1]
	if latest.last == nil {
		return latest, nil
	}
	rivals := rivalsOf(latest, order)
	if len(rivals) == 0 && len(leading) > 1 {
		rivals = []*Backup{leading[len(leading)-2]}
	}
	if len(rivals) > 0 {
		return nil, ambiguous(latest, rivals)
	}
	return latest, nil
}

// survey returns a catalog of outlines, and its leading backups as rank does. Errors are those of scan.
func (l *Location) survey() (_ *Catalog, leading []*Backup, _ error) {
	all, strays, err := l.scan()
	if err := cmp.Or(err, outlineAll(all)); err != nil {
		return nil, nil, err
	}
	order, leading := rank(all)
	return &Catalog{Backups: order, Strays: strays, now: time.Now()}, leading, nil
}
