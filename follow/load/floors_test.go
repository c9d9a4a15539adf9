package load

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// flooredSnapshot compacts the keys that start with "a" at one revision, and the others at another.
func flooredSnapshot(t *testing.T, s *source, inside, outside int64) *Snapshot {
	var kept []mvcc.Version
	var snapshot *Snapshot
	for isInside, floor := range map[bool]int64{true: inside, false: outside} {
		part := s.clone()
		part.compacted = floor
		snapshot = part.current()
		must(t, snapshot.Versions(func(v *mvcc.Version) error {
			if (v.Key[0] == 'a') == isInside {
				kept = append(kept, *v)
			}
			return nil
		}))
	}
	snapshot.Compacted, snapshot.Versions = inside, inMemory(kept)
	snapshot.Floors = []*placementpb.Floor{{Revision: outside}, {Tenant: 1, Prefix: []byte("a"), Revision: inside}}
	return snapshot
}

func TestEachKeyHasItsHistoryAboveItsFloor(t *testing.T) {
	space := scratch.Space{Dir: t.TempDir()}
	for seed := range uint64(50) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, s, f := rand.New(rand.NewPCG(seed, 0)), newSource(), newFollower(t)
			inside, outside := int64(1), int64(1)
			for range 6 {
				for range r.IntN(30) {
					s.step(r)
				}
				inside += r.Int64N(s.revision - inside + 1)
				outside += r.Int64N(inside-outside+1) / 2
				if r.IntN(2) == 0 {
					f.failAt = f.changes + 1 + r.IntN(12)
				}
				err := f.load(flooredSnapshot(t, s, inside, outside), Options{Space: space, BatchBytes: r.IntN(2)})
				if f.failAt = 0; errors.Is(err, errInterrupted) {
					continue
				}
				must(t, err)
				for revision := outside; revision <= s.revision; revision++ {
					wantStateAt(t, f, s, revision, func(key []byte) bool { return key[0] != 'a' || revision >= inside })
				}
			}
		})
	}
}

// wantStateAt compares the keys of the follower and the source at a revision, as far as they are readable.
func wantStateAt(t *testing.T, f *follower, s *source, revision int64, readable func(key []byte) bool) {
	t.Helper()
	describe := func(kv *mvccpb.KeyValue) string {
		return fmt.Sprintf("%q=%s %d %d %d", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version)
	}
	var live []*mvccpb.KeyValue
	for _, v := range s.versions {
		if v.Revision > revision || !readable(v.Key) {
			continue
		}
		live = slices.DeleteFunc(live, func(kv *mvccpb.KeyValue) bool { return bytes.Equal(kv.Key, v.Key) })
		if !v.Tombstone {
			live = append(live, new(mvccpb.KeyValue))
			v.KeyValue(live[len(live)-1])
		}
	}
	var got, want []string
	for _, kv := range live {
		want = append(want, describe(kv))
	}
	view, err := f.store.View(revision)
	must(t, err)
	defer view.Close()
	must(t, view.Scan([]byte{0}, nil, mvcc.ScanOptions{Plain: true}, func(kv *mvccpb.KeyValue) (bool, error) {
		if readable(kv.Key) {
			got = append(got, describe(kv))
		}
		return true, nil
	}))
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) || f.compacted > 0 {
		t.Fatalf("at revision %d, compacted at %d: got %q, want %q", revision, f.compacted, got, want)
	}
}
