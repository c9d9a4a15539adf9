package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc/counts"
)

// wastefulKeys is the number of keys in a history of long version chains and long dead runs.
const wastefulKeys = 120

func wastefulKey(i int) []byte {
	if i%7 == 0 {
		return fmt.Appendf(nil, "k%03d\x00", i)
	}
	return fmt.Appendf(nil, "k%03d", i)
}

// churn rewrites a stretch of keys many times, or deletes all or most of it.
func (u *storeUnderTest) churn() {
	from := u.rng.IntN(wastefulKeys)
	to := min(from+1+u.rng.IntN(50), wastefulKeys)
	switch u.rng.IntN(6) {
	case 0:
		u.do(&Request{DeleteRange: &pb.DeleteRangeRequest{Key: wastefulKey(from), RangeEnd: wastefulKey(to)}})
	case 1:
		txn := &pb.TxnRequest{}
		for i := from; i < to; i++ {
			if u.rng.IntN(8) > 0 {
				txn.Success = append(txn.Success, deleteOp(&pb.DeleteRangeRequest{Key: wastefulKey(i)}))
			}
		}
		u.do(&Request{Txn: txn})
	default:
		sparse := u.rng.IntN(3) // leaves keys that can be created inside a key list
		for range 1 + u.rng.IntN(chainVersions+2) {
			txn := &pb.TxnRequest{}
			for i := from; i < to; i += 1 + sparse {
				value := fmt.Appendf(nil, "%d.%d", u.m.current, i)
				if u.separates && i%3 == 0 {
					value = bytes.Repeat(value, LargeRowBytes/3)
				}
				txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: wastefulKey(i), Value: value}}})
			}
			u.do(&Request{Txn: txn})
		}
	}
}

func wastefulRange(rng *rand.Rand) *pb.RangeRequest {
	r := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, KeysOnly: rng.IntN(3) == 0, CountOnly: rng.IntN(10) == 0}
	if rng.IntN(2) == 0 {
		r.Key = wastefulKey(rng.IntN(wastefulKeys))
	}
	if rng.IntN(3) == 0 {
		r.RangeEnd = wastefulKey(rng.IntN(wastefulKeys))
	}
	if rng.IntN(2) == 0 {
		r.Limit = rng.Int64N(40)
		r.SortOrder = pb.RangeRequest_SortOrder(rng.IntN(3))
		r.SortTarget = pb.RangeRequest_SortTarget(rng.IntN(2) * rng.IntN(5))
	}
	if rng.IntN(5) == 0 {
		r.MinModRevision = rng.Int64N(400)
	}
	return r
}

// checkLists compares random lists of a view with a state. Unless it is exact, the view may have
// been overtaken by a compaction.
func checkLists(v View, rng *rand.Rand, state map[string]*mvccpb.KeyValue, exact bool) error {
	for range 4 {
		r := wastefulRange(rng)
		got, err := EvaluateRange(v, &Request{Range: r}, nil)
		if !exact && errors.Is(err, ErrCompacted) {
			continue
		}
		if err != nil {
			return err
		}
		if want := modelRange(state, r, got.Header.Revision); !proto.Equal(got, want) {
			return fmt.Errorf("at %d: %v\ngot  %.2000v\nwant %.2000v", v.Revision(), r, got, want)
		}
	}
	return nil
}

// parts counts the listed parts of the keyspace at rev, and the stretches that a scan skips.
func (u *storeUnderTest) parts(rev int64) (listed, skipped int) {
	index := u.s.counts.index
	for start := []byte{}; start != nil; {
		part, ok := index.NextPart(start, nil, counts.Reading{Thresholds: Thresholds{}, Revision: rev, Resets: index.Resets()})
		if !ok || !bytes.Equal(part.Start, start) {
			skipped++
		}
		if part.Listed {
			listed++
		}
		start = part.End
	}
	return listed, skipped
}

func TestListsOverLongHistoriesEqualTheModel(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewPCG(seed, 37))
			u := &storeUnderTest{t: t, rng: rng, m: newModel(), fs: vfs.NewCrashableMem(), overlay: NewOverlay(), lag: int(seed%2) * 5, applied: 1}
			u.separates = seed >= 2
			if seed%3 != 0 {
				u.recentBytes = 1 << 20
			}
			u.open()
			var listed, skipped, pending int
			for i := range 120 {
				// One view is read before, during and after the next writes and the next compaction.
				oldest := max(u.m.compacted, 1)
				rev := max(oldest, u.applied-rng.Int64N(2)*rng.Int64N(30))
				v, err := u.s.View(rev)
				if err != nil {
					t.Fatal(err)
				}
				state, readerRNG := u.m.states[rev], rand.New(rand.NewPCG(seed, uint64(i)))
				if err := checkLists(v, rng, state, true); err != nil {
					t.Fatal(err)
				}
				l, s := u.parts(rev)
				listed, skipped, pending = listed+l, skipped+s, pending+u.s.PendingSpans()
				var reading sync.WaitGroup
				var during error
				reading.Go(func() { during = checkLists(v, readerRNG, state, false) })
				u.churn()
				if i%15 == 14 {
					u.compact()
				}
				reading.Wait()
				if err := errors.Join(during, checkLists(v, rng, state, false), v.Close()); err != nil {
					t.Fatal(err)
				}
				u.do(&Request{Range: wastefulRange(rng)})
				if i%50 == 49 {
					u.crash()
				}
			}
			if err := u.db.Close(); err != nil {
				t.Fatal(err)
			}
			if listed < 50 || skipped < 50 || pending < 3 {
				t.Errorf("lists met only %d key lists, %d dead stretches and %d pending deletions", listed, skipped, pending)
			}
		})
	}
}

// each applies one effect for every key of [from, to) at the next revision.
func (h *history) each(from, to int, e Effect) {
	var effs []Effect
	for i := from; i < to; i++ {
		e.Key, e.Sub = fmt.Appendf(nil, "k%05d", i), uint32(i-from)
		effs = append(effs, e)
	}
	h.rev++
	h.apply(h.rev, effs)
}

func (h *history) view(rev int64) *StateView {
	h.t.Helper()
	v, err := h.s.View(rev)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { _ = v.Close() })
	return v
}

// scanned returns how many keys are live in a view, and how many the scan looked at.
func (h *history) scanned(v View) (live, visited int64) {
	h.t.Helper()
	const plenty = 1 << 30
	budget := &Budget{Rows: plenty, Bytes: plenty}
	if err := v.Scan(nil, nil, ScanOptions{Budget: budget}, func(*mvccpb.KeyValue) (bool, error) { live++; return true, nil }); err != nil {
		h.t.Fatal(err)
	}
	return live, plenty - budget.Rows
}

func TestScansSkipDeadKeys(t *testing.T) {
	const dead, alive = 10_000, 100
	for name, deleteAll := range map[string]func(h *history){
		"one by one": func(h *history) { h.each(0, dead, Effect{Tombstone: true}) },
		"pending": func(h *history) {
			h.rev++
			h.apply(h.rev, []Effect{{Key: []byte("k"), End: fmt.Appendf(nil, "k%05d", dead), Tombstone: true, Count: dead}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHistory(t)
			h.each(dead, dead+alive, Effect{Version: 1})
			early := h.rev
			h.each(0, dead, Effect{Version: 1})
			deleteAll(h)
			if err := h.s.counts.index.Maintain(h.s.counts.keys(), 100); err != nil {
				t.Fatal(err)
			}
			latched := h.view(latestRevision)
			latched.Latched()
			for name, v := range map[string]View{"fixed": h.view(h.rev), "before the creations": h.view(early), "latest": h.s.Latest(), "latched": latched} {
				if live, visited := h.scanned(v); live != alive || visited > 2*counts.DefaultRunKeys {
					t.Errorf("%s: %d live keys, %d visited", name, live, visited)
				}
			}
		})
	}
}

func TestRepeatedScanSkipsDeadKeysBetweenLiveOnes(t *testing.T) {
	const groups, groupKeys = 20, 200
	h := newHistory(t)
	h.each(0, groups*groupKeys, Effect{Version: 1})
	for i := range groups {
		h.each(i*groupKeys, (i+1)*groupKeys-1, Effect{Tombstone: true})
	}
	h.scanned(h.view(h.rev))
	h.each(1500, 1501, Effect{Version: 1})
	if live, visited := h.scanned(h.view(h.rev)); live != groups+1 || visited > groupKeys {
		t.Errorf("%d live keys, %d visited", live, visited)
	}
}

func TestRepeatedScanDoesNotIterateOverVersions(t *testing.T) {
	const keys = 500
	h := newHistory(t)
	for version := range int64(chainVersions) {
		h.each(0, keys, Effect{Version: version + 1, CreateRevision: 2})
	}
	h.scanned(h.view(h.rev))
	v := h.view(h.rev)
	live, _ := h.scanned(v)
	if steps := v.spare.it.Stats().ForwardStepCount[pebble.InterfaceCall]; live != keys || steps > keys/10 {
		t.Errorf("%d live keys, %d steps of the iterator", live, steps)
	}
}

// A view keeps the keys that it has pinned, also while and after a snapshot replaces their counts.
func TestScanDoesNotSkipByReplacedCounts(t *testing.T) {
	const keys = 3000
	h := newHistory(t)
	h.each(0, keys, Effect{Version: 1})
	h.each(0, 100, Effect{Tombstone: true})
	before := h.view(h.rev)
	check := func(when string, v View, want int64) {
		t.Helper()
		if live, _ := h.scanned(v); live != want {
			t.Errorf("%s: %d live keys, want %d", when, live, want)
		}
	}
	replace := func(change func(b *pebble.Batch) error) *Replacement {
		r, b := h.s.Replace(nil, nil, 0), h.s.db.NewBatch()
		if err := errors.Join(r.Begin(b), change(b), b.Commit(pebble.NoSync)); err != nil {
			t.Fatal(err)
		}
		return r
	}
	check("before", before, keys-100)
	lower, upper := VersionSpan(nil, nil)
	if err := replace(func(b *pebble.Batch) error { return b.DeleteRange(lower, upper, nil) }).Finish(); err != nil {
		t.Fatal(err)
	}
	check("after the removal", before, keys-100)
	replace(func(b *pebble.Batch) (err error) {
		for i := range keys {
			e := Effect{Key: fmt.Appendf(nil, "k%05d", i), Tombstone: i < 100}
			if !e.Tombstone {
				e.Version = 1
			}
			_, staged := stageVersion(b, 2, &e)
			err = errors.Join(err, staged)
		}
		return err
	})
	check("before the keys are counted", h.view(h.rev), keys-100)
}

// Keys that are dead now must not be skipped in a view from before their deletion.
func TestScanDoesNotSkipByNewerCounts(t *testing.T) {
	const keys, dead = 3000, 100
	h := newHistory(t)
	h.each(0, keys, Effect{Version: 1})
	h.each(0, dead, Effect{Tombstone: true})
	views := map[string]View{"fixed": h.view(h.rev), "pinned": h.view(latestRevision)}
	h.each(dead, keys, Effect{Tombstone: true})
	check := func(when string) {
		for name, v := range views {
			if live, _ := h.scanned(v); live != keys-dead {
				t.Errorf("%s, %s: %d live keys", name, when, live)
			}
		}
	}
	check("after the deletion")
	compact(t, h.s, h.rev, 1000)
	check("after the compaction")
}

func TestListedKeysOfAPendingDeletionAreDead(t *testing.T) {
	const keys, dead = 100, 10
	h := newHistory(t)
	for version := range int64(chainVersions) {
		h.each(0, keys, Effect{Version: version + 1, CreateRevision: 2})
	}
	h.scanned(h.view(h.rev))
	index := h.s.counts.index
	part := func() counts.Part {
		p, _ := index.NextPart([]byte("k00040"), nil, counts.Reading{Thresholds: Thresholds{}, Revision: h.rev, Resets: index.Resets()})
		return p
	}
	before := part()
	h.rev++
	h.apply(h.rev, []Effect{{Key: []byte("k00050"), End: []byte("k00060"), Tombstone: true, Count: dead}})
	if part().Listed {
		t.Error("the deletion did not drop the list")
	}
	// A list may include dead keys, so the old one is still valid.
	index.Remember(before, counts.Reading{Thresholds: Thresholds{}, Revision: h.rev, Resets: index.Resets()})
	if n := len(part().Keys); n != keys-40 {
		t.Fatalf("%d keys are listed", n)
	}
	if live, _ := h.scanned(h.view(h.rev)); live != keys-dead {
		t.Errorf("%d live keys", live)
	}
}
