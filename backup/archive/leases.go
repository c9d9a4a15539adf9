package archive

import (
	"cmp"
	"context"
	"errors"
	"slices"
)

// FindTTLs returns the TTLs that the directory has for leases which are not in the point's state.
// A lease ID can be granted again, so the point's own files come first, newest first, and then all
// others by their distance in time. It passes over damage in those.
func (p *Point) FindTTLs(ctx context.Context, ids []int64) (map[int64]int64, error) {
	files := slices.Clone(p.Files)
	slices.Reverse(files)
	var others []*File
	for _, b := range p.directory {
		if b.ID == p.File().Backup {
			others = append(others, b.Files[min(len(p.Files), len(b.Files)):]...)
		} else {
			others = append(others, b.Files...)
		}
	}
	slices.SortStableFunc(others, func(a, b *File) int {
		return cmp.Compare(a.Time.Sub(p.File().Time).Abs(), b.Time.Sub(p.File().Time).Abs())
	})
	wanted, found := make(map[int64]bool, len(ids)), make(map[int64]int64)
	for _, id := range ids {
		wanted[id] = true
	}
	for i, f := range append(files, others...) {
		if len(wanted) == 0 || ctx.Err() != nil {
			break
		}
		var granted State
		if _, err := f.applyPublicState(&granted); errors.Is(err, ErrDamaged) && i >= len(files) {
			continue
		} else if err != nil {
			return nil, err
		}
		for id, ttl := range granted.Leases {
			if wanted[id] {
				found[id] = ttl
				delete(wanted, id)
			}
		}
	}
	return found, ctx.Err()
}
