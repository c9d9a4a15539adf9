package router

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// CloseLeases closes every lease, and says that it is used in the whole keyspace.
func (w fakeSequencer) CloseLeases(ids []int64, _ *placementpb.TxnID, _ bool, done func(*placementpb.LeaseAnswer, error)) func() {
	w.post("close", func() { done(&placementpb.LeaseAnswer{Closed: ids, Spans: []*placementpb.LeaseSpan{{}}}, nil) })
	return func() {}
}

func (fakeSequencer) OpenLeases([]int64, *placementpb.TxnID) {}

// checkedSequencer fails the test if a commit has an effect outside its participant's range
// or latches.
type checkedSequencer struct {
	fakeSequencer
	spans, points int
	// committing, if set, is called between the evaluation and the commit.
	committing func()
}

func (s *checkedSequencer) Commit(c *placementpb.TxnCommit, done func(*placementpb.TxnResult, error)) func() {
	for _, p := range c.Participants {
		encoded := [][]byte{p.Effects}
		for _, step := range p.Steps {
			encoded = append(encoded, step.Effects)
		}
		for _, b := range encoded {
			if len(b) == 0 {
				continue
			}
			effects, err := mvcc.DecodeEffects(b)
			if err != nil {
				s.t.Fatal(err)
			}
			for _, e := range effects {
				s.check(s.ranges[p.RangeId], c.Owner.Number, e)
			}
		}
	}
	if s.committing != nil {
		s.committing()
	}
	return s.fakeSequencer.Commit(c, done)
}

func (s *checkedSequencer) check(fr *fakeRange, owner uint64, e mvcc.Effect) {
	keys := keysOf(mvcc.Access{Start: e.Key, End: e.End})
	if e.IsSpan() {
		s.spans++
	} else {
		s.points++
		keys.End = append(slices.Clone(e.Key), 0)
	}
	if !fr.desc.Span().Covers(keys) {
		s.t.Errorf("range %d, which ends at %q, gets an effect on [%q, %q)", fr.id, fr.desc.End, keys.Start, keys.End)
	}
	if !slices.ContainsFunc(fr.latches[owner], func(a mvcc.Access) bool { return keysOf(a).Covers(keys) }) {
		s.t.Errorf("range %d gets an effect on [%q, %q), which is not latched", fr.id, keys.Start, keys.End)
	}
}

// leasedWorld has the ranges that begin at the boundaries, and n keys under each prefix. The
// keys of a prefix are attached to the leases in turn.
func leasedWorld(t *testing.T, spanKeys int64, boundaries, prefixes []string, n int, leases ...int64) (*world, *checkedSequencer) {
	w := newWorld(t, 1, boundaries...)
	s := &checkedSequencer{fakeSequencer: fakeSequencer{w}}
	cfg := &w.router.cfg
	cfg.SpanKeys, cfg.Sequencer = spanKeys, s
	for _, prefix := range prefixes {
		var effects []mvcc.Effect
		for i := range n {
			req := &mvcc.Request{Put: &pb.PutRequest{Key: fmt.Appendf(nil, "%s%04d", prefix, i), Lease: leases[i%len(leases)]}}
			res, err := mvcc.Evaluate(w.store.Latest(), req, mvcc.Env{})
			if err != nil {
				t.Fatal(err)
			}
			res.Effects[0].Sub = uint32(i)
			effects = append(effects, res.Effects[0])
		}
		b := w.db.NewBatch()
		if err := w.store.Apply(b, w.grant(effects), effects); err != nil {
			t.Fatal(err)
		}
		if err := b.Commit(pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}
	w.sendCut()
	return w, s
}

// expire ends leases, and lets the ranges apply that.
func (w *world) expire(leases ...int64) error {
	o := &op{}
	w.router.StartExpired(leases, w.exec, func(err error) { o.done, o.err = true, err })
	w.run(o)
	for len(w.events) > 0 {
		w.step()
	}
	return o.err
}

func TestRevokeStaysWithinItsLatchesAndRanges(t *testing.T) {
	var many []string
	for i := range 40 {
		many = append(many, fmt.Sprintf("k%02d", i))
	}
	for _, c := range []struct {
		name                 string
		spanKeys             int64
		boundaries, prefixes []string
		each, spans, points  int
	}{
		{"few keys in each range", 1000, []string{"m"}, []string{"a", "x"}, 600, 2, 0},
		{"many keys in each range", 10, []string{"m"}, []string{"a", "x"}, 600, 2, 0},
		{"an empty range between", 10, []string{"h", "p"}, []string{"a", "x"}, 600, 2, 0},
		{"few keys in all", 1200, []string{"m"}, []string{"a", "x"}, 600, 0, 1200},
		{"very few keys in each range", 100, many, many, 10, 0, 400},
		{"many ranges", 100, many, many, 50, 40, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			w, s := leasedWorld(t, c.spanKeys, c.boundaries, c.prefixes, c.each, 5)
			if err := w.expire(5); err != nil {
				t.Fatal(err)
			}
			if s.spans != c.spans || s.points != c.points {
				t.Errorf("%d spans and %d points, want %d and %d", s.spans, s.points, c.spans, c.points)
			}
			if n := w.must(get("a", "z")).Range.Count; n != 0 {
				t.Errorf("%d keys are left", n)
			}
		})
	}
}

func TestPutDuringARevokeSurvives(t *testing.T) {
	for _, spanKeys := range []int64{10, 1000} {
		for _, key := range []string{"a0300+", "b", "n"} {
			t.Run(fmt.Sprint(spanKeys, "/", key), func(t *testing.T) {
				w, s := leasedWorld(t, spanKeys, []string{"m"}, []string{"a", "x"}, 600, 5)
				var written *op
				s.committing = func() {
					written = w.start(put(key, "1"))
					for len(w.events) > 0 {
						w.step()
					}
				}
				if err := w.expire(5); err != nil {
					t.Fatal(err)
				}
				if w.run(written); written.err != nil {
					t.Fatal(written.err)
				}
				if kvs := w.must(get("a", "z")).Range.Kvs; len(kvs) != 1 || string(kvs[0].Key) != key {
					t.Errorf("%d keys are left, want only %q", len(kvs), key)
				}
			})
		}
	}
}

// The latched span is divided over three ranges, of which the second has no key.
func TestRevokeOfARangeThatIsSplitBeforeItsLatch(t *testing.T) {
	w, s := leasedWorld(t, 10, nil, []string{"a", "x"}, 600, 5)
	o := &op{}
	w.router.StartExpired([]int64{5}, w.exec, func(err error) { o.done, o.err = true, err })
	latch := w.until("latch")
	for _, key := range []string{"h", "p"} {
		w.split([]byte(key), func(*placementpb.SplitResult, error) {})
		for len(w.events) > 0 {
			w.step()
		}
	}
	latch.f()
	if w.run(o); o.err != nil || s.spans != 2 || s.points != 0 {
		t.Errorf("%d spans and %d points: %v", s.spans, s.points, o.err)
	}
}

func TestLeasesThatExpireTogetherMakeNoSpans(t *testing.T) {
	w, s := leasedWorld(t, 2400, []string{"h", "p"}, []string{"a", "x"}, 1200, 5, 6)
	w.router.cfg.SpanKeys--
	if err := w.expire(5, 6); !errors.Is(err, ErrApart) {
		t.Fatalf("with more than SpanKeys: %v", err)
	}
	w.router.cfg.SpanKeys++
	if err := w.expire(5, 6); err != nil || s.spans != 0 || s.points != 2400 {
		t.Errorf("%d spans and %d points: %v", s.spans, s.points, err)
	}
}

func TestWideDeleteStaysWithinItsLatchesAndRanges(t *testing.T) {
	w, s := leasedWorld(t, 10, []string{"h", "p"}, []string{"a", "x"}, 20, 0)
	res := w.must(&mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("z")}})
	if res.DeleteRange.Deleted != 40 || s.spans != 2 {
		t.Errorf("%d keys deleted in %d spans", res.DeleteRange.Deleted, s.spans)
	}
}

// watchedRanges counts the lookups of a lease in a range. The range lost never gives a latch.
type watchedRanges struct {
	Ranges
	lookups int
	lost    uint64
}

func (r *watchedRanges) LeaseKeys(lease int64, p rangepb.Piece, limit int) ([][]byte, []byte, error) {
	r.lookups++
	return r.Ranges.LeaseKeys(lease, p, limit)
}

func (r *watchedRanges) Latch(id, epoch uint64, owner *placementpb.TxnID, spans []mvcc.Access, done func(rangepb.LatchAnswer)) {
	if id == r.lost {
		done(rangepb.LatchAnswer{Err: &rangepb.Error{Kind: rangepb.NotLeader, RangeID: id}})
		return
	}
	r.Ranges.Latch(id, epoch, owner, spans, done)
}

// splitWorld has 32 leases with so many keys each, whose range has split into 32.
func splitWorld(t *testing.T, each int) (w *world, s *checkedSequencer, ranges *watchedRanges, leases []int64) {
	var boundaries []string
	for i := range 32 {
		leases, boundaries = append(leases, int64(i+1)), append(boundaries, fmt.Sprintf("k%04d", i*each))
	}
	slices.Sort(boundaries)
	w, s = leasedWorld(t, 4096, boundaries[1:], []string{"k"}, each*len(leases), leases...)
	ranges = &watchedRanges{Ranges: w.router.cfg.Ranges}
	w.router.cfg.Ranges = ranges
	w.router.cfg.ReadLatest = func(_ []rangepb.Piece, read func(*mvcc.Latest) error) error { return read(w.store.Latest()) }
	return w, s, ranges, leases
}

func TestLeasesExpireTogetherAfterTheirRangeHasSplit(t *testing.T) {
	w, s, ranges, leases := splitWorld(t, 1)
	commits := 0
	s.committing = func() { commits++ }
	if err := w.expire(leases...); err != nil || commits != 1 || s.points != len(leases) || ranges.lookups > 0 {
		t.Errorf("%d keys deleted in %d commits, after %d lookups in single ranges: %v", s.points, commits, ranges.lookups, err)
	}
}

func TestLeasesPartWhenOneOfTheirRangesIsUnavailable(t *testing.T) {
	w, _, ranges, leases := splitWorld(t, 1)
	ranges.lost = w.router.dir.Load().Lookup([]byte("k0020")).RangeId
	if err := w.expire(leases...); !errors.Is(err, ErrApart) || w.now > 2*w.router.cfg.ElectionTimeout {
		t.Fatalf("after %v: %v", w.now, err)
	}
	if err := w.expire(leases[0]); err != nil {
		t.Errorf("a lease of a healthy range: %v", err)
	}
}

func TestOneLookupFindsWhatThoseOfEachRangeFind(t *testing.T) {
	for _, each := range []int{40, 2 * firstLeaseKeys} {
		w, _, ranges, leases := splitWorld(t, each)
		pieces := slices.Delete(w.router.dir.Load().Pieces([]mvcc.Access{{Start: []byte("k0003")}}), 4, 9)
		got, err := w.router.leaseEnds(leases[:3], pieces)
		if fellBack := ranges.lookups > 0; err != nil || fellBack != (each > firstLeaseKeys) {
			t.Errorf("%d keys each: %d lookups in single ranges: %v", each, ranges.lookups, err)
		}
		w.router.cfg.ReadLatest = func([]rangepb.Piece, func(*mvcc.Latest) error) error { return errors.New("not resolved here") }
		if want, err := w.router.leaseEnds(leases[:3], pieces); err != nil || len(want) != 3 || !reflect.DeepEqual(got, want) {
			t.Errorf("%d keys each: the keys differ: %v", each, err)
		}
	}
}
