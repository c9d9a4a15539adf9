package tenancy

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proto/importmark"
)

// The store takes five keys at a time and, as an import does, ignores a put of the numbers that a key has.
func TestLoadWritesExactlyTheDifferences(t *testing.T) {
	errTooLarge := errors.New("too large")
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		draw := func() map[string]*mvccpb.KeyValue {
			kvs := map[string]*mvccpb.KeyValue{}
			for range 150 {
				key := fmt.Sprint(random.IntN(100))
				kvs[key] = &mvccpb.KeyValue{Key: []byte(key), Value: []byte{byte(random.IntN(2))}, CreateRevision: 2, ModRevision: 2 + random.Int64N(2), Version: 1}
			}
			return kvs
		}
		store, want := draw(), draw()
		loader := BulkLoader{MaxKeys: 8}
		loader.Existing = NewListing([]byte{0}, func(from []byte, limit int64) (*pb.RangeResponse, error) {
			page := new(pb.RangeResponse)
			for _, key := range slices.Sorted(maps.Keys(store)) {
				if page.More = int64(len(page.Kvs)) == limit; key >= string(from) && !page.More {
					page.Kvs = append(page.Kvs, store[key])
				}
			}
			return page, nil
		})
		var commit func([]importmark.Change) error
		loader.Commit = func(batch []importmark.Change) error {
			return InHalves(batch, commit, func(err error) bool { return errors.Is(err, errTooLarge) })
		}
		commit = func(batch []importmark.Change) error {
			if len(batch) > 5 {
				return errTooLarge
			}
			for _, c := range batch {
				switch key := string(c.Key); {
				case c.Version == 0:
					delete(store, key)
				case sameNumbers(store[key], c):
					t.Fatalf("seed %d: the put of %q changes nothing", seed, key)
				default:
					store[key] = want[key]
				}
			}
			return nil
		}
		for _, key := range slices.Sorted(maps.Keys(want)) {
			if err := loader.Add(importmark.ChangeOf(want[key])); err != nil {
				t.Fatal(err)
			}
		}
		same := func(a, b *mvccpb.KeyValue) bool { return SameKeyValue(a, importmark.ChangeOf(b)) }
		if err := loader.Finish(); err != nil || !maps.EqualFunc(store, want, same) {
			t.Fatalf("seed %d: the store has %v, want %v (%v)", seed, store, want, err)
		}
	}
}
