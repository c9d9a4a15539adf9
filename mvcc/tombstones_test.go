package mvcc

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc/counts"
)

// meteredHistory is a store that stays in its memtable, and so keeps its LSM tombstones.
type meteredHistory struct {
	*history
	// rows counts the steps of iterators over rows that they do not show.
	rows atomic.Int64
}

const meteredRunKeys = 256

func newMeteredHistory(t *testing.T, host Host) *meteredHistory {
	h := &meteredHistory{history: &history{t: t, rev: 1, env: Env{Compacted: -1, Current: 1}}}
	engine := EngineOptions(vfs.NewMem())
	engine.MemTableSize = 256 << 20
	comparer := *Comparer
	// An iterator asks this to find the end of a key's rows.
	comparer.Equal = func(a, b []byte) bool {
		h.rows.Add(1)
		return Comparer.Equal(a, b)
	}
	engine.Comparer = &comparer
	db, err := pebble.Open("db", engine)
	h.must(err)
	t.Cleanup(func() { h.must(db.Close()) })
	h.s, err = Open(db, host, Options{Counts: counts.Options{RunKeys: meteredRunKeys}})
	h.must(err)
	h.s.damaged.Store(true) // the checks of invariants read every row
	return h
}

func (h *meteredHistory) must(errs ...error) {
	h.t.Helper()
	if err := errors.Join(errs...); err != nil {
		h.t.Fatal(err)
	}
}

// cost returns about how many LSM tombstones a read steps over.
func (h *meteredHistory) cost(read func()) int64 {
	before := h.rows.Load()
	read()
	return h.rows.Load() - before
}

// scanCost returns the live keys, and the keys and LSM tombstones that a scan passes to find them.
func (h *meteredHistory) scanCost(opt ScanOptions) (live, cost int64) {
	const plenty = 1 << 30
	opt.Budget = &Budget{Rows: plenty, Bytes: plenty}
	cost = h.cost(func() {
		h.must(h.view(h.rev).Scan([]byte("k"), []byte("l"), opt, func(*mvccpb.KeyValue) (bool, error) { live++; return true, nil }))
	})
	return live, cost + plenty - opt.Budget.Rows
}

// compactAll makes all history garbage, and removes it.
func (h *meteredHistory) compactAll() {
	h.materialise()
	h.put("z", "")
	compact(h.t, h.s, h.rev, 1000)
}

// One key lives amid many dead ones. No read passes more than a few runs of them, the first included.
func TestReadsDoNotPassDeadKeysOrTheirTombstones(t *testing.T) {
	const dead, most = 24_000, 24 * meteredRunKeys
	for name, deleteAll := range map[string]func(h *meteredHistory){
		"one by one": func(h *meteredHistory) {
			for i := 0; i < dead; i += 100 {
				h.each(i, i+100, Effect{Tombstone: true})
			}
		},
		"as a span": func(h *meteredHistory) {
			h.rev++
			h.apply(h.rev, []Effect{{Key: []byte("k"), End: []byte("l"), Tombstone: true, Count: dead}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newMeteredHistory(t, NoHost)
			h.each(0, dead, Effect{Version: 1})
			deleteAll(h)
			h.each(dead/2, dead/2+1, Effect{Version: 1})
			for compactions := range 3 {
				for _, opt := range []ScanOptions{{Plain: true}, {}, {Descending: true}} {
					if live, cost := h.scanCost(opt); live != 1 || cost > most {
						t.Errorf("after %d compactions, %+v finds %d keys at a cost of %d", compactions, opt, live, cost)
					}
				}
				if cost := h.cost(func() { liveKeys(t, h.s, []byte("k00001"), []byte("l")) }); cost > most {
					t.Errorf("after %d compactions, a count costs %d", compactions, cost)
				}
				h.compactAll()
			}
			if cost := h.cost(func() { _, _ = h.s.counts.keys().CountAt(nil, nil, h.rev, 0, nil) }); cost < dead {
				t.Fatalf("a read of all keys costs only %d", cost)
			}
			for range 2 { // an SSTable that overlaps no other is only moved
				h.put("a", "")
				h.must(h.s.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
			}
			h.compactAll()
			if runs, _ := h.s.counts.index.Size(); runs > 3 {
				t.Errorf("%d runs outlast their tombstones", runs)
			}
		})
	}
}

func TestScanDoesNotPassTheRemovedVersionsOfAKey(t *testing.T) {
	h := newMeteredHistory(t, NoHost)
	for range 2000 {
		h.put("k", "")
	}
	h.compactAll()
	if live, cost := h.scanCost(ScanOptions{}); live != 1 || cost > 10 {
		t.Errorf("%d keys at a cost of %d", live, cost)
	}
}

func TestRepeatedScanSkipsTombstonesBetweenLiveKeys(t *testing.T) {
	const groups, groupKeys = 64, 128
	h := newMeteredHistory(t, NoHost)
	h.each(0, groups*groupKeys, Effect{Version: 1})
	for i := range groups {
		h.each(i*groupKeys, (i+1)*groupKeys-1, Effect{Tombstone: true})
	}
	h.compactAll()
	h.scanCost(ScanOptions{})
	if live, cost := h.scanCost(ScanOptions{}); live != groups || cost > 4*groups {
		t.Errorf("%d keys at a cost of %d", live, cost)
	}
}

// A tenant compacts beside one that keeps its history, and whose replica lags.
func TestCompactionOfASpanRemovesIndexRowsInStretches(t *testing.T) {
	const keys, lagging = 20_000, 200
	host := NoHost
	host.IndexComplete = func() int64 { return lagging - 1 }
	h := newMeteredHistory(t, host)
	h.put("a", "")
	for i := 0; i < keys; i += 100 {
		if h.rev == lagging-1 {
			h.rev++
		}
		h.each(i, i+100, Effect{Version: 1})
	}
	h.must(h.s.EnsureBoundary([]byte("k")), h.s.GC.BeginPass(ThresholdsWithin([]byte("k"), []byte("l"), h.rev+1, 0)))
	for late := true; ; {
		pass, err := h.s.GC.StepPass(smallStep)
		h.must(err)
		if pass.Ended {
			break
		}
		if late && pass.Collected > DefaultCompactionWindow { // the last window is read
			h.apply(lagging, []Effect{{Key: []byte("b"), Version: 1}})
			late = false
		}
	}
	lower, upper := EventSpan(0, latestRevision)
	rows := 0
	tombstones := h.cost(func() {
		h.must(walkRows(h.s.db, lower, upper, nil, func(_, _ []byte) error { rows++; return nil }))
	})
	if rows != 2 || tombstones > keys/20 {
		t.Errorf("the index has %d rows among %d tombstones, want the neighbour's 2", rows, tombstones)
	}
}

func TestSplitsKeepUpWithLargeTransactions(t *testing.T) {
	const txns, txnKeys = 60, 1000
	h := newHistory(t)
	order := rand.New(rand.NewPCG(1, 1)).Perm(txns * txnKeys)
	for i := range txns {
		var puts []Effect
		for sub, n := range order[i*txnKeys:][:txnKeys] {
			puts = append(puts, Effect{Key: fmt.Appendf(nil, "k%05d", n), Sub: uint32(sub), Version: 1})
		}
		h.apply(int64(i+2), puts)
	}
	if runs, pendingSplits := h.s.counts.index.Size(); pendingSplits > 8 || runs < txns*txnKeys/counts.DefaultRunKeys {
		t.Errorf("%d runs, of which %d wait for a split", runs, pendingSplits)
	}
}
