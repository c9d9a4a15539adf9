package archive

import (
	"errors"
	"slices"
	"time"
)

// retentionParts says how much of the retention a pause between two files may always count for.
const retentionParts = 20

// pauses are equal pauses that follow a file.
type pauses struct {
	after  *File
	length time.Duration
	count  int
}

// witnessedAges returns the age of each backup of one history, by its ID, as far as the files bear it out. A jump of the
// clock looks like a pause in which no backup was taken. So a pause counts for at most twice the usual one, or a part
// of the retention. backups are from the oldest to the newest, and readable.
func witnessedAges(backups []*Backup, now time.Time, retention time.Duration) (map[string]time.Duration, error) {
	slack := retention / retentionParts
	var files []*File
	for _, b := range backups {
		if !b.keptItsSchedule(slack) {
			// If a file cannot be read, the ends must do.
			if err := b.complete(); errors.Is(err, ErrUnavailable) {
				return nil, err
			}
		}
		files = append(files, b.Files...)
	}
	files = slices.CompactFunc(files, func(a, b *File) bool { return a.Name() == b.Name() }) // An outline may have one file as both ends.
	files = slices.DeleteFunc(files, func(f *File) bool { return f.Time.After(now.Add(pruneSlack)) })
	all := pausesOf(files, now)
	longest := max(2*medianPause(all), slack)
	ages := make(map[string]time.Duration)
	var age time.Duration
	for _, p := range slices.Backward(all) {
		age += min(p.length, longest) * time.Duration(p.count)
		ages[p.after.Backup] = age
	}
	return ages, nil
}

// keptItsSchedule reports whether the ends of a backup show that no long pause lies between them.
func (b *Backup) keptItsSchedule(slack time.Duration) bool {
	scheduled := time.Duration(b.last.Sequence-b.first.Sequence) * b.last.Interval
	return b.last.Time.Sub(b.first.Time) <= scheduled+slack
}

// pausesOf returns the pauses after each file, the last of which ends now. The files that an outline leaves out
// count as evenly spread.
func pausesOf(files []*File, now time.Time) []pauses {
	all := make([]pauses, len(files))
	for i, f := range files {
		end, count := now, 1
		if i+1 < len(files) {
			next := files[i+1]
			end = next.Time
			if next.Backup == f.Backup {
				count = max(next.Sequence-f.Sequence, 1)
			}
		}
		all[i] = pauses{after: f, length: end.Sub(f.Time) / time.Duration(count), count: count}
	}
	return all
}

// medianPause returns the lower median of the pauses that have ended with a file, or 0.
func medianPause(all []pauses) time.Duration {
	var lengths []time.Duration
	for _, p := range all[:max(len(all)-1, 0)] {
		lengths = append(lengths, slices.Repeat([]time.Duration{p.length}, p.count)...)
	}
	if len(lengths) == 0 {
		return 0
	}
	slices.Sort(lengths)
	return lengths[(len(lengths)-1)/2]
}
