package archive

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
)

// pruneSlack is how far in the future a date must be before Prune takes it for wrong, and not its own clock.
const pruneSlack = time.Hour

// Prune removes the backups of a lineage that no restore of a time from before on needs, and returns
// their IDs. No file can have been saved after now. An empty lineage means all.
// A backup goes only if a newer one of its lineage had begun by then
// and is intact, which Prune checks by reading all of it. So a cluster that starts again empty never
// removes what its predecessor left. A date that is behind that of an earlier file does not show when
// a backup began, and a long pause without a file makes none much older: see witnessedAges. Prune decrypts nothing, and may run beside a Writer. Errors: ErrDamaged if a backup
// stays because the newer ones are corrupt, or the error of a file that could not be read, whose
// backup stays.
func (d *Dir) Prune(before, now time.Time, lineage string) (removed []string, _ error) {
	all, _, err := d.location.scan()
	if errors.Is(err, ErrNotCovered) || len(all) == 1 {
		return nil, nil
	} else if err := cmp.Or(err, outlineAll(all)); err != nil {
		return nil, err
	}
	var problem error
	order, _ := rank(all)
	order = slices.DeleteFunc(order, func(b *Backup) bool {
		foreign := b.last != nil && lineage != "" && b.last.Lineage != lineage
		if b.unread != nil && !foreign {
			problem = fmt.Errorf("backup %s was not removed: %w", b.ID, b.unread)
		}
		return foreign || b.last == nil || b.unread != nil
	})
	present := now.Add(pruneSlack)
	gone := make(map[*Backup]bool)
	var behind map[string]bool
	for at, keeper := range slices.Backward(order) {
		older := slices.DeleteFunc(slices.Clone(order[:at]), func(b *Backup) bool {
			return gone[b] || b.last.history() != keeper.last.history() ||
				!keeper.supersedes(b) || b.last.Time.After(before) && !b.last.Time.After(present)
		})
		if gone[keeper] || keeper.first.Time.After(before) || len(older) == 0 {
			continue
		}
		remaining := slices.DeleteFunc(slices.Clone(order), func(b *Backup) bool { return gone[b] })
		expired, err := hasExpired(keeper, remaining, now, now.Sub(before))
		if err != nil {
			return removed, err
		}
		if !expired {
			continue
		}
		if behind == nil {
			if behind, err = begunBehind(all, present); err != nil {
				return nil, err
			}
		}
		if behind[keeper.ID] {
			continue
		}
		if err := keeper.checkDigests(); errors.Is(err, ErrDamaged) {
			problem = fmt.Errorf("the backup before %s was not removed: %w", keeper.ID, err)
			continue
		} else if err != nil {
			return removed, err
		}
		for _, b := range older {
			// The last file goes first, so that an interruption leaves a valid backup.
			for _, o := range slices.Backward(b.objects) {
				if err := d.Delete(o.Name); err != nil {
					return removed, err
				}
			}
			gone[b], removed = true, append(removed, b.ID)
		}
	}
	return removed, problem
}

// hasExpired reports whether the files of a backup's history show that it began at least a retention period ago.
func hasExpired(b *Backup, all []*Backup, now time.Time, retention time.Duration) (bool, error) {
	if retention <= 0 {
		return true, nil
	}
	history := slices.DeleteFunc(slices.Clone(all), func(other *Backup) bool { return other.last.history() != b.last.history() })
	ages, err := witnessedAges(history, now, retention)
	return ages[b.ID] >= retention, err
}

// begunBehind returns the IDs of the backups whose full backup is dated before a file that precedes it.
func begunBehind(all []*Backup, present time.Time) (map[string]bool, error) {
	backups := slices.DeleteFunc(slices.Clone(all), func(b *Backup) bool { return b.last == nil || b.unread != nil })
	for _, b := range backups {
		if !b.endsShowDates(present.Add(dateSlack)) {
			// If a file cannot be read, the ends must do. Prune reports that only for a backup that it needs.
			if err := b.complete(); errors.Is(err, ErrUnavailable) {
				return nil, err
			}
		}
	}
	behind := make(map[string]bool)
	for _, files := range timelinesOf(backups) {
		for i, rival := range files.behind(present) {
			if rival != nil && files[i].Sequence == 0 {
				behind[files[i].Backup] = true
			}
		}
	}
	return behind, nil
}

// checkDigests reads all files of the backup.
func (b *Backup) checkDigests() error {
	chain, err := b.readChain()
	if err != nil {
		return err
	}
	for files := range slices.Chunk(chain, readWindow) {
		errs := make([]error, len(files))
		b.location.Store.Each(len(files), func(i int) { errs[i] = files[i].checkDigest() })
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	return nil
}
