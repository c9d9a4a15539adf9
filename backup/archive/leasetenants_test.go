package archive

import (
	"maps"
	"testing"

	"github.com/hawser-kv/hawser/proto/fields"
)

func TestStateKeepsTheTenantsOfLeases(t *testing.T) {
	var old, read State
	earlier := map[int64]int64{} // as releases up to 0.5.0 read it
	for _, next := range []State{
		{Leases: map[int64]int64{-1: 5, 2: 6, 3: 7}, LeaseTenants: map[int64]uint64{-1: 9, 3: 7}},
		{Leases: map[int64]int64{-1: 5, 2: 6, 3: 8}, LeaseTenants: map[int64]uint64{2: 1, 3: 7}},
		{Leases: map[int64]int64{3: 8}, LeaseTenants: map[int64]uint64{3: 7}},
	} {
		changes := next.appendChanges(nil, old)
		d := decoder{fields.Reader{Rest: changes}}
		for d.Bytes(); len(d.Rest) > 0; {
			id := d.number()
			earlier[id] = d.number()
		}
		maps.DeleteFunc(earlier, func(_, ttl int64) bool { return ttl == 0 })
		if ok := read.apply(changes, false); !ok || !read.Equal(next) || !maps.Equal(earlier, next.Leases) {
			t.Fatalf("wrote %v, and read %v; an earlier release reads %v", next, read, earlier)
		}
		old = next
	}
}
