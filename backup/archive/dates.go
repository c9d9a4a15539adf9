package archive

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// dateSlack is how far two dates may contradict each other without a change of a clock. The clocks of a
// cluster's servers differ by up to as much before anyone is told.
const dateSlack = time.Second

// timeline has files in the order in which they were saved, as their content shows. Their dates follow
// that order only while no clock changes.
type timeline []*File

// timelinesOf returns one timeline for the backups of one directory, and one for each lineage if they
// were merged from several. It reads nothing, so an outline has only its ends there.
func timelinesOf(backups []*Backup) (all []timeline) {
	merged := slices.ContainsFunc(backups, func(b *Backup) bool { return b.merged })
	for _, b := range backups {
		if len(b.Files) == 0 {
			continue
		}
		i := slices.IndexFunc(all, func(files timeline) bool { return !merged || files[len(files)-1].history() == b.Last().history() })
		if i < 0 {
			i = len(all)
			all = append(all, nil)
		}
		all[i] = append(all[i], b.Files...)
	}
	for _, files := range all {
		slices.SortFunc(files, func(a, b *File) int {
			byName := cmp.Or(cmp.Compare(a.Backup, b.Backup), cmp.Compare(a.Sequence, b.Sequence))
			if merged {
				return cmp.Or(cmp.Compare(a.Revision, b.Revision), byName)
			}
			return byName
		})
	}
	return all
}

func (f *File) datedAfter(t time.Time) bool { return f.Time.After(t.Add(dateSlack)) }

// behind returns, for each file, one that precedes it and has a later date, or nil. A date after now is
// wrong in itself, and so contradicts no other.
func (files timeline) behind(now time.Time) []*File {
	rivals := make([]*File, len(files))
	var latest *File
	for i, f := range files {
		switch {
		case f.datedAfter(now):
		case latest == nil || f.Time.After(latest.Time):
			latest = f
		case latest.datedAfter(f.Time):
			rivals[i] = latest
		}
	}
	return rivals
}

// doubt returns why the date of each file cannot be trusted, or "". Of two dates that contradict each
// other, nothing shows which is wrong.
func (files timeline) doubt(now time.Time) []string {
	conflicts := make([]string, len(files))
	rivals := files.behind(now)
	var earliest *File
	for i, f := range slices.Backward(files) {
		switch {
		case f.datedAfter(now):
			conflicts[i] = describeDate(f) + " lies in the future by this machine's clock"
		case rivals[i] != nil:
			conflicts[i] = describeDate(rivals[i]) + " was saved before " + describeDate(f)
		case earliest != nil && f.datedAfter(earliest.Time):
			conflicts[i] = describeDate(f) + " was saved before " + describeDate(earliest)
		}
		if earliest == nil || f.Time.Before(earliest.Time) {
			earliest = f
		}
	}
	return conflicts
}

func describeDate(f *File) string {
	return fmt.Sprintf("%s (revision %d, dated %s)", f.Name(), f.Revision, f.Time.UTC().Format(time.RFC3339))
}

// upTo returns the files that were saved at or before t. A file with a doubtful date was saved at some time
// between its trusted neighbours. Errors: ErrNotCovered if t may be on either side of it.
func (files timeline) upTo(t, now time.Time) (timeline, error) {
	if !t.Before(now) && !slices.ContainsFunc(files, func(f *File) bool { return f.Time.After(t) }) {
		return files, nil
	}
	conflicts := files.doubt(now)
	end := 0
	for i, f := range files {
		if conflicts[i] != "" {
			continue
		}
		if f.Time.After(t) {
			break
		}
		end = i + 1
	}
	// Commands print a date rounded up to a millisecond, and that names the file.
	named := end > 0 && t.Sub(files[end-1].Time) < time.Millisecond
	if end == len(files) || conflicts[end] == "" || named {
		return files[:end], nil
	}
	advice := "choose with --revision or --backup"
	if end > 0 {
		advice = fmt.Sprintf("%s precedes that time, and later files may; %s", describeDate(files[end-1]), advice)
	}
	return nil, notCovered("for %s without doubt, because a clock was wrong: %v; %s", t.Format(time.RFC3339Nano), conflicts[end], advice)
}

// endsShowDates reports whether the ends of an outline decide all that the dates of its files would about
// some times: the dates are in order, and none of the times lies between them.
func (b *Backup) endsShowDates(times ...time.Time) bool {
	if len(b.Files) == 0 || !b.Last().datesInOrder() {
		return false
	}
	return !slices.ContainsFunc(times, func(t time.Time) bool { return !b.Files[0].Time.After(t) && b.Last().Time.After(t) })
}

// datesInOrder reports whether it is known that no date falls from the full backup to this file.
func (s *Summary) datesInOrder() bool { return s.Sequence == 0 || s.DatesInOrder }
