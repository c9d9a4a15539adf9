package etcdfile

import (
	"maps"
	"slices"
	"testing"
)

func TestPossibleMembers(t *testing.T) {
	const applied, add = 10, 0
	change := func(index, term, kind, id uint64, url string) memberChange {
		return memberChange{index: index, term: term, kind: kind, member: Member{ID: id, PeerURLs: []string{url}}}
	}
	stored := map[uint64]Member{1: {ID: 1, PeerURLs: []string{"a"}}}
	for name, c := range map[string]struct {
		changes []memberChange
		want    []uint64
	}{
		"applied and not stored":      {[]memberChange{change(10, 2, add, 2, "b")}, []uint64{1}},
		"not applied":                 {[]memberChange{change(11, 2, add, 2, "b")}, []uint64{1, 2}},
		"not applied, and removed":    {[]memberChange{change(11, 2, add, 2, "b"), change(12, 2, removeNodeChange, 2, "")}, []uint64{1}},
		"a URL in use":                {[]memberChange{change(11, 2, add, 2, "a")}, []uint64{1}},
		"a URL that may be free":      {[]memberChange{change(11, 2, updateNodeChange, 1, "b"), change(12, 2, add, 2, "a")}, []uint64{1, 2}},
		"an update of nobody":         {[]memberChange{change(11, 2, updateNodeChange, 2, "b")}, []uint64{1}},
		"a first member, not stored":  {[]memberChange{change(1, 1, add, 1, "a"), change(2, 1, add, 2, "b")}, []uint64{1, 2}},
		"a first member, now removed": {[]memberChange{change(2, 1, add, 2, "b"), change(5, 2, removeNodeChange, 2, "")}, []uint64{1}},
	} {
		if got := slices.Sorted(maps.Keys(possibleMembers(stored, c.changes, applied))); !slices.Equal(got, c.want) {
			t.Errorf("%s: members %v, want %v", name, got, c.want)
		}
	}
}
