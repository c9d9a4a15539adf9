package archive

import (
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
// a backup began. Prune decrypts nothing, and may run beside a Writer. Errors: ErrDamaged if a backup
// stays because the newer ones are corrupt, or the error of a file that could not be read, whose
// backup stays.
func (d *Dir) Prune(before, now time.Time, lineage string) (removed []string, _ error) {
	chains, _, err := d.location.scan()
	if errors.Is(err, ErrNotCovered) || err == nil && len(chains) == 1 {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	extents, err := extentsOf(chains)
	if err != nil {
		return nil, err
	}
	var problem error
	order := slices.DeleteFunc(rank(extents).order, func(i int) bool {
		e := extents[i]
		foreign := e.last != nil && lineage != "" && e.last.Lineage != lineage
		if e.unread != nil && !foreign {
			problem = fmt.Errorf("backup %s was not removed: %w", e.id, e.unread)
		}
		return foreign || e.last == nil || e.unread != nil
	})
	present := now.Add(pruneSlack)
	gone := make(map[int]bool)
	var behind map[string]bool
	for at := len(order) - 1; at > 0; at-- {
		keeper := extents[order[at]]
		older := slices.DeleteFunc(slices.Clone(order[:at]), func(i int) bool {
			last := extents[i].last
			return gone[i] || last.Lineage != keeper.last.Lineage || last.ClusterID != keeper.last.ClusterID ||
				!keeper.supersedes(extents[i]) || last.Time.After(before) && !last.Time.After(present)
		})
		if gone[order[at]] || keeper.first.Time.After(before) || len(older) == 0 {
			continue
		}
		if behind == nil {
			if behind, err = begunBehind(chains, extents, present); err != nil {
				return nil, err
			}
		}
		if behind[keeper.id] {
			continue
		}
		if err := chains[order[at]].checkDigests(); errors.Is(err, ErrDamaged) {
			problem = fmt.Errorf("the backup before %s was not removed: %w", keeper.id, err)
			continue
		} else if err != nil {
			return removed, err
		}
		for _, i := range older {
			// The last file goes first, so that an interruption leaves a valid backup.
			for _, o := range slices.Backward(chains[i].objects) {
				if err := d.Delete(o.Name); err != nil {
					return removed, err
				}
			}
			gone[i], removed = true, append(removed, chains[i].id)
		}
	}
	return removed, problem
}

// begunBehind returns the IDs of the backups whose full backup is dated before a file that precedes it.
func begunBehind(chains []chain, extents []extent, present time.Time) (map[string]bool, error) {
	var backups []*Backup
	for i, e := range extents {
		if e.last == nil || e.unread != nil {
			continue
		}
		b := chains[i].outline(e)
		if !b.endsShowDates(present.Add(dateSlack)) {
			// If a file cannot be read, the ends must do. Prune reports that only for a backup that it needs.
			if err := b.complete(); errors.Is(err, ErrUnavailable) {
				return nil, err
			}
		}
		backups = append(backups, b)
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

// checkDigests reads all files of the chain.
func (c chain) checkDigests() error {
	b, err := c.load()
	if err != nil {
		return err
	} else if b.Problem != nil {
		return b.Problem
	}
	errs := make([]error, readWindow)
	for files := range slices.Chunk(b.Files, readWindow) {
		c.location.Store.Each(len(files), func(i int) { errs[i] = files[i].checkDigest() })
		if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
			return errs[i]
		}
	}
	return nil
}
