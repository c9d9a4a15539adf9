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

// history identifies a lineage.
type history struct {
	clusterID uint64
	lineage   string
}

func (s *Summary) history() history { return history{s.ClusterID, s.Lineage} }

// ranked returns the outlines of the location's backups from the oldest to the newest, or none.
func (d *Dir) ranked() ([]*Backup, error) {
	c, _, err := d.location.survey()
	if errors.Is(err, ErrNotCovered) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return c.Backups, nil
}

// Lineages returns those that have a readable file, the newest first.
func (d *Dir) Lineages() (lineages []Lineage, _ error) {
	all, err := d.ranked()
	for _, b := range slices.Backward(all) {
		if b.last == nil {
			continue
		}
		i := slices.IndexFunc(lineages, func(l Lineage) bool { return l.Last.history() == b.last.history() })
		if i < 0 {
			i = len(lineages)
			lineages = append(lineages, Lineage{Last: &b.last.Summary})
		}
		if len(lineages[i].Marks) == 0 && b.first.Sequence == 0 {
			lineages[i].Marks = b.first.Marks
		}
	}
	return lineages, err
}

// Ambiguous reports whether a restore has to be told which backup to take.
func (d *Dir) Ambiguous() (bool, error) {
	all, err := d.ranked()
	if len(all) == 0 {
		return false, err
	}
	_, err = newest(all)
	return err != nil, nil
}

// rivalsOf returns the last backup of each other cluster or history, unless an operator has had the lineage
// of latest take the location over from it. That a cluster wrote last does not show that it is the one that
// matters: it may be a test copy. all are from the oldest to the newest.
func rivalsOf(latest *Backup, all []*Backup) (rivals []*Backup) {
	start, forked, tookOver := latest.first, false, 0
	for _, b := range all {
		if b.last == nil || b.last.history() != latest.last.history() {
			continue
		}
		if b.first.Revision < start.Revision {
			start = b.first
		}
		forked = forked || b.first.Forked
		tookOver = max(tookOver, numberOf(b.first.TookOver))
	}
	for _, b := range slices.Backward(all) {
		if b.last == nil || b.last.history() == latest.last.history() || b.number < tookOver {
			continue
		}
		// One history has several lineages if it was saved to several directories. Releases up to 0.8.0 also
		// began one after corruption, and marked no fork.
		wentBack := start.Revision < b.last.Revision && start.Time.After(b.last.Time)
		sameHistory := b.last.ClusterID == start.ClusterID && !forked && !b.first.Forked && !wentBack
		if !sameHistory && !slices.ContainsFunc(rivals, func(r *Backup) bool { return r.last.history() == b.last.history() }) {
			rivals = append(rivals, b)
		}
	}
	return rivals
}

// ambiguous returns the ErrAmbiguous that offers some backups.
func ambiguous(latest *Backup, rivals []*Backup) error {
	var names []string
	for _, b := range rivals[:min(len(rivals), maxNamedRivals)] {
		names = append(names, b.describe())
	}
	return fmt.Errorf("%w that is clearly the newest: %s and %s may be of different clusters or histories; choose one to restore with --backup",
		ErrAmbiguous, latest.describe(), strings.Join(names, " and "))
}
