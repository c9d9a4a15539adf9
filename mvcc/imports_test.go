package mvcc

import (
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/importmark"
	"github.com/hawser-kv/hawser/internal/leaseid"
)

// The same few create revisions recur in several lives of a key, as when an import is repeated.
func TestImportedKeysCountFromTheirArrival(t *testing.T) {
	for seed := range uint64(5) {
		rng, s, key := rand.New(rand.NewPCG(seed, 0)), newCompactionTest(t, seed).s, []byte("k")
		live := make([]int, 2) // by revision
		for step := range 120 {
			rev := int64(len(live))
			c := importmark.Change{Key: key, CreateRevision: min(rev-1, 2+rng.Int64N(2)), Version: rng.Int64N(4)}
			req := &Request{Txn: importmark.Txn(1, nil, leaseid.Mapping{}, []importmark.Change{{Key: key}, c})}
			if step == 0 || step > 100 || rng.IntN(2) == 0 {
				req, c.Version = &Request{Put: &pb.PutRequest{Key: key}}, 1
			}
			res, err := Evaluate(s.Latest(), req, Env{Imports: true})
			if err != nil {
				t.Fatal(err)
			}
			effects, err := DecodeEffects(AppendEffects(nil, res.Effects))
			if err != nil {
				t.Fatal(err)
			}
			applied(t, s, rev, effects...)
			if live = append(live, int(min(c.Version, 1))); req.Txn == nil {
				continue
			}
			if kv, err := s.Latest().Get(key); err != nil || kv.GetVersion() != c.Version || kv != nil && kv.CreateRevision != c.CreateRevision {
				t.Fatalf("%+v has left %v, %v", c, kv, err)
			}
			if res, err := Evaluate(s.Latest(), req, Env{Imports: true}); err != nil || res.Changes() {
				t.Fatalf("a repeat of %+v: %+v, %v", c, res, err)
			}
		}
		s.reader.lastImport.revision.Store(0)
		if err := s.reader.lastImport.load(s); err != nil {
			t.Fatal(err)
		}
		for after := range int64(len(live)) {
			got := make([]int, len(live))
			err := s.counts.keys().History(nil, nil, after, func(_ []byte, rev int64, delta int) error {
				for i := range got[rev:] {
					got[rev:][i] += delta
				}
				return nil
			})
			if err != nil || !slices.Equal(got[after:], live[after:]) {
				t.Fatalf("seed %d, after %d: the history counts %v, want %v (%v)", seed, after, got[after:], live[after:], err)
			}
		}
	}
}
