package archive

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// maxNamedRivals bounds the backups that an error offers as choices.
const maxNamedRivals = 5

// ErrAmbiguous is the ErrNotCovered of a location in which several backups may be the one to restore.
var ErrAmbiguous = fmt.Errorf("%w", ErrNotCovered)

// Lineage is the backups of one history of revisions.
type Lineage struct {
	// Last is the newest summary that can be read.
	Last *Summary
	// Marks are those of the newest full backup that has any.
	Marks []byte
}

func sameLineage(a, b *Summary) bool { return a.ClusterID == b.ClusterID && a.Lineage == b.Lineage }

// extents returns the backups of the location from the oldest to the newest, or none.
func (d *Dir) extents() ([]extent, error) {
	_, all, _, err := d.location.survey()
	if errors.Is(err, ErrNotCovered) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var ordered []extent
	for _, i := range rank(all).order {
		ordered = append(ordered, all[i])
	}
	return ordered, nil
}

// Lineages returns those that have a readable file, the newest first.
func (d *Dir) Lineages() (lineages []Lineage, _ error) {
	all, err := d.extents()
	for _, e := range slices.Backward(all) {
		if e.last == nil {
			continue
		}
		i := slices.IndexFunc(lineages, func(l Lineage) bool { return sameLineage(l.Last, e.last) })
		if i < 0 {
			i = len(lineages)
			lineages = append(lineages, Lineage{Last: e.last})
		}
		if len(lineages[i].Marks) == 0 && e.first.Sequence == 0 {
			lineages[i].Marks = e.first.Marks
		}
	}
	return lineages, err
}

// Ambiguous reports whether a restore has to be told which backup to take.
func (d *Dir) Ambiguous() (bool, error) {
	all, err := d.extents()
	if len(all) == 0 {
		return false, err
	}
	_, err = newest(all)
	return err != nil, nil
}

// rivalsOf returns the last backup of each other cluster or history, unless an operator has had the lineage
// of latest take the location over from it. That a cluster wrote last does not show that it is the one that
// matters: it may be a test copy.
func rivalsOf(latest extent, all []extent) (rivals []extent) {
	start, forked, tookOver := latest.first, false, 0
	for _, e := range all {
		if e.last == nil || !sameLineage(e.last, latest.last) {
			continue
		}
		if e.first.Revision < start.Revision {
			start = e.first
		}
		forked = forked || e.first.Forked
		tookOver = max(tookOver, numberOf(e.first.TookOver))
	}
	for _, i := range slices.Backward(rank(all).order) {
		e := all[i]
		if e.last == nil || sameLineage(e.last, latest.last) || e.number < tookOver {
			continue
		}
		// One history has several lineages if it was saved to several directories. Releases up to 0.8.0 also
		// began one after corruption, and marked no fork.
		wentBack := start.Revision < e.last.Revision && start.Time.After(e.last.Time)
		sameHistory := e.last.ClusterID == start.ClusterID && !forked && !e.first.Forked && !wentBack
		if !sameHistory && !slices.ContainsFunc(rivals, func(r extent) bool { return sameLineage(r.last, e.last) }) {
			rivals = append(rivals, e)
		}
	}
	return rivals
}

// ambiguous returns the ErrAmbiguous that offers some backups.
func ambiguous(latest extent, rivals []extent) error {
	var names []string
	for _, e := range rivals[:min(len(rivals), maxNamedRivals)] {
		names = append(names, e.String())
	}
	return fmt.Errorf("%w that is clearly the newest: %s and %s may be of different clusters or histories; choose one to restore with --backup",
		ErrAmbiguous, latest, strings.Join(names, " and "))
}
