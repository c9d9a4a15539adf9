package mvcc

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/importmark"
)

// The same few create revisions recur in several lives of a key, as when an import is repeated.
func TestImportedKeysCountFromTheirArrival(t *testing.T) {
	for seed := range uint64(5) {
		rng, s, key := rand.New(rand.NewPCG(seed, 0)), newCompactionTest(t, seed).s, []byte("k")
		live := make([]int, 2) // by revision
		for step := range 120 {
			rev := int64(len(live))
			c := importmark.Change{Key: key, CreateRevision: min(rev-1, 2+rng.Int64N(2)), Version: rng.Int64N(4)}
			target := importmark.Target{Attempt: 1, SourceRevisions: rng.IntN(2) == 0}
			if target.SourceRevisions {
				c.ModRevision = max(c.CreateRevision, rev-1-rng.Int64N(3))
			}
			req := importing(target.Txn([]importmark.Change{{Key: key}, c}))
			if step == 0 || step > 100 || rng.IntN(2) == 0 {
				req, c.Version = &Request{Put: &pb.PutRequest{Key: key}}, 1
			}
			res, err := Evaluate(s.Latest(), req, Env{})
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
			if kv, err := s.Latest().Get(key); err != nil || kv.GetVersion() != c.Version || kv != nil && (kv.CreateRevision != c.CreateRevision || importmark.SourceOf(kv) != c.ModRevision) {
				t.Fatalf("%+v has left %v, %v", c, kv, err)
			}
			if res, err := Evaluate(s.Latest(), req, Env{}); err != nil || res.Changes() {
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

// The caches and outlines keep only the first bytes of a row.
func TestLongestRowHeadFits(t *testing.T) {
	for _, origin := range []importmark.Origin{importmark.ImportAdded, importmark.ImportReplaced} {
		v := version{createRevision: 1, version: importmark.MaxNumber, lease: -1, origin: origin, sourceRevision: importmark.MaxNumber}
		row := appendVersionValue(nil, &v, latestRevision-1)
		got, err := decodeVersionValue(row, latestRevision-1)
		if err != nil || got.head(Place{}) != v.head(Place{}) || got.origin != origin || len(row) != recentHeadBytes || len(row) != versionValueLen(&v, latestRevision-1) {
			t.Errorf("the row %x has %+v, %v", row, got, err)
		}
	}
}

// The keys arrive against the order of their source revisions, and are too many for a full sort.
func TestRangesUseSourceRevisionsOnlyIfAsked(t *testing.T) {
	const keys = fullSortRows + 50
	s, changes := newCompactionTest(t, 1).s, make([]importmark.Change, keys)
	for i := range changes {
		changes[i] = importmark.Change{Key: fmt.Appendf(nil, "%05d", i), Value: []byte("v"), CreateRevision: 1, ModRevision: int64(keys - i), Version: 2}
	}
	res, err := Evaluate(s.Latest(), importing(importmark.Target{SourceRevisions: true}.Txn(changes)), Env{})
	must(t, err)
	applied(t, s, keys+1, res.Effects...)
	for name, env := range map[string]Env{"in memory": {}, "ranked": {Spill: &sortingSpill{free: 1 << 30}}, "staged": {Spill: new(sortingSpill)}} {
		for _, c := range []struct {
			request *pb.RangeRequest
			shown   bool
			want    []int64
		}{
			{&pb.RangeRequest{Limit: 2, SortTarget: pb.RangeRequest_MOD, SortOrder: pb.RangeRequest_ASCEND}, true, []int64{1, 2}},
			{&pb.RangeRequest{Limit: 2, SortTarget: pb.RangeRequest_MOD, SortOrder: pb.RangeRequest_ASCEND, MinModRevision: 7}, true, []int64{7, 8}},
			{&pb.RangeRequest{MaxModRevision: 2}, true, []int64{2, 1}},
			{&pb.RangeRequest{MaxModRevision: 2}, false, nil},
		} {
			c.request.Key, c.request.RangeEnd = []byte{0}, []byte{0}
			res, err := Evaluate(s.Latest(), &Request{Range: c.request, Revisions: importmark.Revisions{Shown: c.shown}}, env)
			must(t, err)
			var got []int64
			for _, kv := range res.Range.Kvs {
				got = append(got, importmark.Shown(kv)*int64(len(kv.Value)))
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("%s, {%v} returns the source revisions %v, want %v", name, c.request, got, c.want)
			}
		}
	}
}

func importing(txn *pb.TxnRequest, imported *importmark.Import) *Request {
	return &Request{Txn: txn, Import: imported}
}
