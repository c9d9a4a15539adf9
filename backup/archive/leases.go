package archive

import (
	"cmp"
	"context"
	"errors"
	"slices"
)

// FindTTLs returns the TTLs that the directory has for leases which are not in the point's state. ids must ascend.
// A lease ID can be granted again, so the point's own files come first, newest first, and then those
// of otherFiles. It passes over damage in those.
func (p *Point) FindTTLs(ctx context.Context, ids []int64) (map[int64]int64, error) {
	files := slices.Clone(p.Files)
	slices.Reverse(files)
	found := make(map[int64]int64)
	search := func(files []*File, own bool) error {
		for _, f := range files {
			if len(found) == len(ids) || ctx.Err() != nil {
				break
			}
			var granted State
			if err := f.applyPublicState(&granted); errors.Is(err, ErrDamaged) && !own {
				continue
			} else if err != nil {
				return err
			}
			for id, ttl := range granted.Leases {
				if _, wanted := slices.BinarySearch(ids, id); wanted && found[id] == 0 {
					found[id] = ttl
				}
			}
		}
		return ctx.Err()
	}
	if err := search(files, true); err != nil || len(found) == len(ids) {
		return found, err
	}
	others, err := p.otherFiles()
	if err != nil {
		return nil, err
	}
	return found, search(others, false)
}

// otherFiles returns the other files that may have a lease of the point, by their distance in revisions.
// A full backup lists all leases, so they are those of the point's own backup, of its two neighbours,
// and of the backups that were running at its revision.
func (p *Point) otherFiles() (others []*File, _ error) {
	at := p.position()
	earlier := 0
	for i, b := range p.directory {
		running := b.last != nil && b.first.Revision <= p.Revision && p.Revision <= b.last.Revision
		if !running && (i < at-1 || i > at+1) {
			continue
		}
		if err := b.complete(); err != nil {
			return nil, err
		} else if i == at {
			others = append(others, b.Files[min(len(p.Files), len(b.Files)):]...)
		} else {
			others = append(others, b.Files...)
		}
		if i < at {
			earlier = len(others)
		}
	}
	slices.Reverse(others[:earlier]) // Of the files with one revision, the nearest comes first.
	distance := func(f *File) int64 { return max(f.Revision-p.File().Revision, p.File().Revision-f.Revision) }
	slices.SortStableFunc(others, func(a, b *File) int { return cmp.Compare(distance(a), distance(b)) })
	return others, nil
}
