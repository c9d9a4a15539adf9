package mvcc

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// versionKeys returns the engine keys of all versions as a range snapshot would send them.
func (d *derivedStore) versionKeys() (all []string) {
	tombstones, err := NewPendingTombstones(d.s.db, nil, nil)
	d.must(err)
	lower, upper := VersionSpan(nil, nil)
	it, err := d.s.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, SkipPoint: IsHeadKey})
	d.must(err)
	for it.First(); it.Valid(); it.Next() {
		key, _ := tombstones.Above(it.Key(), it.Value())
		if key != nil {
			all = append(all, string(key))
		}
		all = append(all, string(it.Key()))
	}
	d.must(it.Close())
	return all
}

// wantDeleted checks that the last revision has n changes at distinct subs, and left so many keys.
func (d *derivedStore) wantDeleted(n int, left int64) {
	d.t.Helper()
	d.materialise()
	subs := map[uint32]bool{}
	d.must(d.s.Events(nil, nil, d.rev-1, d.rev, false, func(e Event) (bool, error) {
		subs[e.Sub] = true
		return true, nil
	}))
	live, err := d.s.counts.keys().CountAt(nil, nil, d.rev, 0, nil)
	if d.must(err); len(subs) != n || live != left {
		d.t.Errorf("%d distinct subs and %d keys left, want %d and %d", len(subs), live, n, left)
	}
}

func TestSpanDeletionWithAWrongCountDeletesWhatItFinds(t *testing.T) {
	for _, count := range []int64{1, 49, 51, 10977} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			d := newDerivedStore(t)
			d.rev++
			d.apply(d.rev, []Effect{
				{Key: derivedKey(0), End: derivedKey(50), Tombstone: true, Count: count},
				{Key: derivedKey(50), Sub: uint32(count), Tombstone: true, Count: count},
			})
			sent := d.versionKeys()
			for d.s.Pending() > 0 {
				d.reopen()
				if n := liveKeys(t, d.s, nil, nil); n != 0 {
					t.Fatalf("counted %d keys after a crash", n)
				}
				_, err := d.s.MaterialiseStep(7)
				if d.must(err); !slices.Equal(d.versionKeys(), sent) {
					t.Fatal("a snapshot and the store disagree on the tombstones")
				}
			}
			if d.wantMismatch(MismatchDeletion); len(d.mismatches) != 2 || !d.mismatches[0].Inherited {
				t.Errorf("mismatches %+v, want two inherited ones", d.mismatches)
			}
			d.wantDeleted(derivedKeys, 0)
		})
	}
}

func TestSurplusTombstoneStaysBelowAPutOfItsRevision(t *testing.T) {
	d := newDerivedStore(t)
	d.rev++
	d.apply(d.rev, []Effect{{Key: derivedKey(0), Tombstone: true, Count: 10}, {Key: derivedKey(60), Sub: 10, Version: 1}})
	sent := d.versionKeys()
	d.materialise()
	if !slices.Equal(d.versionKeys(), sent) {
		t.Error("a snapshot and the store disagree on the tombstones")
	}
	if kvs := d.list(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}).Kvs; len(kvs) != 1 {
		t.Errorf("%d keys are left, want the one that was put", len(kvs))
	}
}

// miscounting is a view whose counts are wrong.
type miscounting struct {
	View
	distort func(n int64) int64
}

func (v miscounting) Count(start, end []byte) (int64, error) {
	n, err := v.View.Count(start, end)
	return v.distort(n), err
}

func TestNoCountChangesWhatADeleteRemoves(t *testing.T) {
	for name, distort := range map[string]func(int64) int64{
		"zero":        func(int64) int64 { return 0 },
		"negative":    func(n int64) int64 { return -n },
		"huge":        func(n int64) int64 { return n << 32 },
		"double":      func(n int64) int64 { return 2 * n },
		"constant":    func(int64) int64 { return 20 },
		"empty parts": func(n int64) int64 { return max(n-60, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			d := newDerivedStore(t)
			v := miscounting{d.s.Latest(), distort}
			result, err := Evaluate(v, &Request{Txn: then(opDelete("k000", "k090"), opDelete("k095", ""))}, Env{SpanKeys: 4})
			d.must(err)
			effects, err := CutSpans(v, result.Effects, [][]byte{derivedKey(20), derivedKey(40), derivedKey(70)})
			d.must(err)
			effects, err = DecodeEffects(AppendEffects(nil, effects))
			d.must(err)
			d.rev++
			d.apply(d.rev, effects)
			d.wantDeleted(91, 9)
		})
	}
}

func TestAPutIntoAnUndercountedSpanLeavesSubsUnique(t *testing.T) {
	d := newDerivedStore(t)
	effects, err := CutSpans(d.s.Latest(), []Effect{{Key: derivedKey(0), Tombstone: true, Count: 10}, {Key: derivedKey(60), Sub: 10, Version: 1}}, nil)
	d.must(err)
	d.rev++
	d.apply(d.rev, effects)
	d.wantDeleted(derivedKeys+1, 1)
}

func TestWritesReadRunsThatAreCountedAsEmpty(t *testing.T) {
	d := newDerivedStore(t)
	d.delete("k000", "k032") // enough dead keys to make a list consult the counts
	d.damage(MismatchCounts, 40, 2)
	absent := &pb.Compare{Key: derivedKey(0), RangeEnd: derivedKey(48), Target: pb.Compare_VERSION}
	if d.txn(&pb.TxnRequest{Compare: []*pb.Compare{absent}}).Succeeded {
		t.Error("a compare missed the keys")
	}
	d.delete("k000", "k048")
	d.wantDeleted(16, derivedKeys-48)
}

// After a start, only the counts say that the runs are empty. Each scan confirms those that it reads.
func TestPlainScanSkipsOnlyAfterVeryManyDeadKeys(t *testing.T) {
	d := newDerivedStore(t)
	limit := plainDeadRuns * d.s.counts.index.RunKeys()
	var puts []Effect
	for i := range 2 * limit {
		puts = append(puts, Effect{Key: fmt.Appendf(nil, "m%06d", i), Sub: uint32(i), Version: 1})
	}
	d.apply(d.rev+1, puts)
	d.apply(d.rev+2, []Effect{{Key: []byte("m"), Tombstone: true, Count: 2 * limit}})
	var err error
	d.s, err = Open(d.s.db, d.host, d.opts)
	d.must(err)
	for _, want := range []int64{limit, limit, 0} {
		live, budget := 0, Budget{Rows: 4 * limit, Bytes: 1 << 30}
		d.must(d.s.Latest().Scan(nil, nil, ScanOptions{Plain: true, Budget: &budget}, func(*mvccpb.KeyValue) (bool, error) {
			live++
			return true, nil
		}))
		if read := 4*limit - budget.Rows; live != derivedKeys || read < want || read > want+2*derivedKeys {
			t.Errorf("read %d rows to find %d keys, want about %d and %d", read, live, want, derivedKeys)
		}
	}
}

func TestRevokeSparesAKeyThatIsNotCounted(t *testing.T) {
	h := newHistory(t)
	var leased [][]byte
	for i := range minRevokedSpan {
		leased = append(leased, fmt.Appendf(nil, "k%04d", i))
		h.do(&Request{Put: &pb.PutRequest{Key: leased[i], Lease: derivedLease}})
	}
	h.put("k0500-other", "v")
	effects, err := EvaluateRevokeWithin(miscounting{h.s.Latest(), func(n int64) int64 { return n - 1 }}, derivedLease, leased, 4, []Access{{Write: true}})
	if err != nil {
		t.Fatal(err)
	}
	h.apply(h.rev+1, effects)
	want(t, "left", listOf(t, h.s.Latest()), "1: k0500-other=v@1026/1026#1")
}
