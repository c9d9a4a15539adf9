// Package importlayout lays out what a tenant has imported in a copy of that tenant, as the source had it (R18).
package importlayout

import (
	"bytes"
	"slices"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Layout follows one pass over the stored versions of a tenant.
type Layout struct {
	tenant *placementpb.Tenant
	// deleted has the position of each key of the source's last change, until a put of it is found.
	deleted map[string]int
	// next is the position of the next version that is not of the last change.
	next int
	// later is set if a version stays above the last change, because a copy has lost its source revision.
	later bool
}

// New begins a pass.
func New(t *placementpb.Tenant) *Layout {
	keys := t.GetCutover().GetKeys()
	s := &Layout{tenant: t, deleted: map[string]int{}, next: len(keys)}
	for position, key := range keys {
		s.deleted[string(key)] = position
	}
	return s
}

// subAt returns the sub-revision of a position. A follower's load may need a free place before each.
func subAt(position int) uint32 { return uint32(2*position + 1) }

// Place takes each stored version before its translation. It gives an imported one a sub-revision that is free in
// any revision of the source.
func (s *Layout) Place(v *mvcc.Version) {
	if !s.tenant.SourceRevisions || v.Revision > s.tenant.Created || v.Tombstone {
		return
	}
	key := bytes.TrimPrefix(v.Key, s.tenant.Prefix)
	if position, last := s.deleted[string(key)]; last {
		delete(s.deleted, string(key))
		v.Sub = subAt(position)
	} else {
		v.Sub = subAt(s.next)
		s.next++
	}
	s.later = s.later || v.SourceRevision == 0
}

// LastChange follows the last Place. It returns the revision at which the copy is compacted, and the deletions
// that a watcher from there gets.
func (s *Layout) LastChange(floor int64) (compacted int64, deletions []mvcc.Version) {
	compacted = tenancy.CutoverOldest(s.tenant, floor)
	if compacted == floor || s.later {
		return floor, nil
	}
	for position, key := range s.tenant.Cutover.Keys {
		if at, ok := s.deleted[string(key)]; ok && at == position {
			place := mvcc.Place{Revision: compacted, Sub: subAt(position)}
			deletions = append(deletions, mvcc.Version{Place: place, Key: slices.Clone(key), Tombstone: true})
		}
	}
	return compacted, deletions
}
