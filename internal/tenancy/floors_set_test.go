package tenancy

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

var testKeys = []string{"", "a", "a/", "a/x", "a0", "a0x", "a1", "b", "c/", "c/x", "d", "\xff", "\xffx"}

func TestPiecesGetTheFloorOfEachKey(t *testing.T) {
	for seed := range uint64(500) {
		rng, current := rand.New(rand.NewPCG(seed, 0)), placementpb.Floors{}
		var all []*placementpb.Tenant
		for i, prefix := range []string{"a/", "a0", "c/", "\xff"} {
			if rng.IntN(2) == 0 {
				all = append(all, &placementpb.Tenant{Id: uint64(i + 1), Prefix: []byte(prefix), Created: 1 + rng.Int64N(3)})
			}
			current[uint64(i)] = rng.Int64N(9) - 1
		}
		tenants, compacted, revision := placementpb.NewTenantSet(all), rng.Int64N(4)-1, 3+rng.Int64N(6)
		former := FormerFloors{{Tenant: 9, Prefix: []byte("a"), Revision: 1 + rng.Int64N(3)}}[:rng.IntN(2)]
		exact := FloorsAt(current, former, tenants, compacted, revision)
		byID, boundary := exact.ByID(tenants, compacted), []byte(testKeys[1+rng.IntN(len(testKeys)-1)])
		parts := SplitByFloors(FloorsFromList(exact.List(tenants), tenants).ByKey(tenants), []rangepb.Piece{{RangeID: 1, End: boundary}, {RangeID: 2, Start: boundary}})
		for _, name := range testKeys {
			key, holders := []byte(name), 0
			want := max(compacted, min(current.OfSpan(tenants, key, []byte(name+"\x00")), revision))
			if len(former) > 0 && bytes.HasPrefix(key, former[0].Prefix) {
				want = max(want, former[0].Revision)
			}
			if byID != nil && byID[TenantAt(tenants, key).GetId()] < want || byID.Highest(compacted) < want {
				t.Fatalf("seed %d: the floors %v give %q less than %d", seed, byID, key, want)
			}
			for _, p := range parts {
				if !p.Span().Contains(key) {
					continue
				}
				if holders++; max(p.Floor, compacted, 0) != max(want, 0) || (p.RangeID == 1) != (bytes.Compare(key, boundary) < 0) {
					t.Fatalf("seed %d: %q with the floor %d is in %+v", seed, key, want, p)
				}
			}
			if holders != 1 {
				t.Fatalf("seed %d: %q is in %d of %+v", seed, key, holders, parts)
			}
		}
	}
}

func TestClusterWithoutTenantsHasNoFloors(t *testing.T) {
	if got := FloorsAt(placementpb.Floors{0: 5}, nil, nil, 5, 9).ByID(nil, 5); got != nil {
		t.Errorf("got the floors %v", got)
	}
}
