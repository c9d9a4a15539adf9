package leaseid

import (
	"cmp"
	"math"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

var example = Mapping{Base: 1<<62 + 3*blockSize, Secret: []byte("0123456789abcdef")}

func TestMappingIsAPermutationThatKeepsTheBlock(t *testing.T) {
	other, plain := Mapping{Base: example.Base, Secret: []byte("0123456789abcdeg")}, Mapping{Base: example.Base}
	ids := []int64{0, 1, -1, blockSize - 1, blockSize, example.Base, example.Base + 1, example.Base + blockSize, math.MinInt64, math.MaxInt64}
	// One pass of the network makes these ids narrow, or 0.
	for id := range int64(3) {
		for i := range rounds {
			id = example.round(id, rounds-1-i)
		}
		ids = append(ids, id)
	}
	for random := rand.New(rand.NewPCG(1, 2)); len(ids) < 2000; {
		ids = append(ids, int64(random.Uint64())>>random.IntN(40))
	}
	for _, id := range ids {
		for _, m := range []Mapping{example, plain} {
			stored := m.Stored(id)
			if m.Seen(stored) != id || m.Stored(m.Seen(id)) != id || cmp.Compare(stored, 0) != cmp.Compare(id, 0) {
				t.Fatalf("%x is stored as %x, and seen as %x", id, stored, m.Seen(stored))
			}
			if inBlock := stored > m.Base && stored < m.Base+blockSize; inBlock != narrow(id) || inBlock && stored != m.Base+id {
				t.Fatalf("%x is stored as %x", id, stored)
			}
		}
		if WideLeases(id) && example.Stored(id) == other.Stored(id) {
			t.Fatalf("the stored id of %x does not depend on the secret", id)
		}
	}
}

// Stored data depends on the mapping.
func TestMappingNeverChanges(t *testing.T) {
	if got := example.Stored(1_800_000_000_000); got != 0x49df1164388483f0 {
		t.Errorf("stored as %#x", got)
	}
}

func TestCompareCarriesTheMapping(t *testing.T) {
	sent, received := &pb.Compare{}, &pb.Compare{}
	if got := ComparedLease(sent, 7); got != 7 {
		t.Errorf("a plain compare takes %x", got)
	}
	example.Annotate(sent)
	encoded, _ := proto.Marshal(sent)
	if err := proto.Unmarshal(encoded, received); err != nil || ComparedLease(received, example.Stored(-9)) != -9 {
		t.Errorf("the mapping was lost: %v", err)
	}
}
