package prefixquota

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func policyOf(prefixes ...string) *placementpb.Policy {
	p := &placementpb.Policy{}
	for _, prefix := range prefixes {
		p.Quotas = append(p.Quotas, &placementpb.PrefixQuota{Prefix: []byte(prefix), Bytes: proto.Int64(1 << 40)})
	}
	return p
}

func TestCharges(t *testing.T) {
	put := func(key, value string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value)}}}
	}
	ops := func(ops ...*pb.RequestOp) []*pb.RequestOp { return ops }
	modIs := func(key string, revision int64) []*pb.Compare {
		return []*pb.Compare{{Key: []byte(key), Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision}}}
	}
	nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Failure: ops(put("b/2", "xx"))}}}
	for name, c := range map[string]struct {
		txn  *pb.TxnRequest
		want map[int]Amount
	}{
		"outside":           {&pb.TxnRequest{Success: ops(put("a", "x"), put("a0", "x"), put("c/", "x"))}, nil},
		"sums by quota":     {&pb.TxnRequest{Success: ops(put("b/1", "x"), put("a/", "x"), nested)}, map[int]Amount{0: {3, 1}, 1: {9, 2}}},
		"larger branch":     {&pb.TxnRequest{Success: ops(put("a/1", "xxxxxx")), Failure: ops(put("a/1", ""), put("a/2", ""))}, map[int]Amount{0: {9, 2}}},
		"guarded update":    {&pb.TxnRequest{Compare: modIs("a/1", 7), Success: ops(put("a/1", "x"))}, map[int]Amount{0: {4, 0}}},
		"guarded create":    {&pb.TxnRequest{Compare: modIs("a/1", 0), Success: ops(put("a/1", "x"))}, map[int]Amount{0: {4, 1}}},
		"another key":       {&pb.TxnRequest{Compare: modIs("a/2", 7), Success: ops(put("a/1", "x"))}, map[int]Amount{0: {4, 1}}},
		"the guard's other": {&pb.TxnRequest{Compare: modIs("a/1", 7), Failure: ops(put("a/1", "x"))}, map[int]Amount{0: {4, 1}}},
	} {
		got := chargesOf(nil, policyOf("a/", "b/"), &mvcc.Request{Txn: c.txn})
		if len(got) != len(c.want) || slices.ContainsFunc(got, func(g charge) bool { return g.Amount != c.want[g.quota] }) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// Servers admit, write and measure in a random order, with measurements of any age.
func TestOvershootIsBounded(t *testing.T) {
	const quota, largest = 1600, 150
	var highest int64
	for seed := range uint64(200) {
		random, servers := rand.New(rand.NewPCG(seed, 0)), int64(1+seed%4)
		var held, peak int64
		var pending []func()
		accounts := make([]account, servers)
		for range 2000 {
			a := &accounts[random.Int64N(servers)]
			a.setQuota(Amount{Bytes: quota})
			switch p := random.IntN(100); {
			case p < 45:
				if c := (Amount{1 + random.Int64N(largest), 1}); a.take(demand{charge: c}) {
					pending = append(pending, func() { held += c.Bytes; pending = append(pending, func() { a.end(c) }) })
				}
			case p < 55:
				m := a.begin(true)
				pending = append(pending, func() { used := held; pending = append(pending, func() { a.measured(m, Amount{Bytes: used}) }) })
			case p < 56:
				held /= 2
			case len(pending) > 0:
				i := random.IntN(len(pending))
				step := pending[i]
				pending = slices.Delete(pending, i, i+1)
				step()
			}
			peak = max(peak, held)
		}
		if highest = max(highest, peak); peak > quota+(servers-1)*largest {
			t.Fatalf("seed %d: %d servers filled a quota of %d to %d", seed, servers, quota, peak)
		}
	}
	if highest <= quota {
		t.Errorf("no seed exceeded the quota: at most %d", highest)
	}
}

func TestRejectionNeedsANewExactMeasurement(t *testing.T) {
	a := &account{quota: Amount{Bytes: 1600}}
	var results []error
	wait := func(c Amount) {
		a.waiting = append(a.waiting, &waiter{demand: demand{charge: c}, after: a.begun, decide: func(err error) { results = append(results, err) }})
	}
	estimate, old := a.begin(false), a.begin(true)
	wait(Amount{50, 1})
	a.measured(estimate, Amount{Bytes: 5000})
	if a.measured(old, Amount{Bytes: 1600}); len(results) > 0 {
		t.Fatalf("decided early: %v", results)
	}
	wait(Amount{Bytes: 50})
	wait(Amount{Bytes: 101})
	a.measured(a.begin(false), Amount{Bytes: 1600})
	if len(results) != 3 || !errors.Is(results[0], ErrFull) || results[1] != nil || !errors.Is(results[2], ErrFull) {
		t.Fatalf("a create, an update and a large update: %v", results)
	}
	wait(Amount{50, 1})
	if a.setQuota(Amount{}); len(results) != 4 || results[3] != nil {
		t.Fatalf("after the removal of the quota: %v", results)
	}
}

// store is one range. It may write during a scan, and hands out its events late.
type store struct {
	kvs      map[string]*mvccpb.KeyValue
	revision int64
	untold   []func()
	during   func()
	scanned  int
}

func (s *store) Resolved(*placementpb.QuotaSpan) (int64, bool) { return s.revision, true }
func (s *store) Replacements() int64                           { return 0 }

func (s *store) ScanLive(start, end []byte, visit func(*mvccpb.KeyValue) bool) error {
	s.during()
	view := maps.Clone(s.kvs)
	s.during()
	for _, key := range slices.Sorted(maps.Keys(view)) {
		if (rangepb.Span{Start: start, End: end}).Contains([]byte(key)) {
			if s.scanned++; !visit(view[key]) {
				break
			}
		}
	}
	return nil
}

// write deletes the key if size is negative.
func (s *store) write(m *Meter, key string, size int) {
	s.revision++
	e := mvcc.Event{Revision: s.revision, Delete: size < 0, Kv: &mvccpb.KeyValue{Key: []byte(key), ModRevision: s.revision}}
	if e.Delete {
		delete(s.kvs, key)
	} else {
		e.Kv.Value, e.Kv.Version = zeros[:size], s.kvs[key].GetVersion()+1
		s.kvs[key] = e.Kv
	}
	s.untold = append(s.untold, func() {
		m.Applied(rangepb.FeedChunk{RangeID: 1, After: e.Revision - 1, UpTo: e.Revision}, []mvcc.Event{e})
	})
}

var zeros = make([]byte, 40<<10)

func (s *store) tell() {
	for _, tell := range s.untold {
		tell()
	}
	s.untold = nil
}

func TestMeterFollowsWrites(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	s := &store{kvs: map[string]*mvccpb.KeyValue{}, during: func() {}}
	m := NewMeter(s)
	m.Cut(&placementpb.Cut{Policy: policyOf("a/", "b/")})
	write := func() {
		s.write(m, fmt.Sprintf("%c/%03d", "abc"[random.IntN(3)], random.IntN(100)), random.IntN(len(zeros)*4/3)-len(zeros)/3)
	}
	measure := func(start, end string, exact bool) (got, want Amount, ok bool) {
		got, ok = m.measure(t.Context(), &placementpb.QuotaSpan{Start: []byte(start), End: []byte(end), RangeId: 1, Resolve: s.revision, Exact: exact})
		for key, kv := range s.kvs {
			if start <= key && key < end {
				want = want.plus(Amount{int64(len(key) + len(kv.Value)), 1})
			}
		}
		return got, want, ok
	}
	for round := range 300 {
		start, end := "a/", "a0"
		if round%10 == 0 {
			start = fmt.Sprintf("a/%03d", random.IntN(100))
		}
		s.during = func() {
			if write(); random.IntN(2) == 0 {
				s.tell()
			}
		}
		measure(start, end, true)
		s.during = func() {}
		write()
		if _, _, ok := measure(start, end, false); ok {
			t.Fatal("measured before the events were handed out")
		}
		s.tell()
		if got, want, ok := measure(start, end, false); !ok || got.Bytes < want.Bytes || got.Keys < want.Keys {
			t.Fatalf("round %d: estimated %v (%t), but there are %v", round, got, ok, want)
		}
		if round%3 == 0 {
			if got, want, _ := measure(start, end, true); got != want {
				t.Fatalf("round %d: measured %v, want %v", round, got, want)
			}
		}
	}
	measure("a/", "a0", true)
	s.write(m, "a/new", 10)
	s.tell()
	s.scanned = 0
	if got, want, _ := measure("a/", "a0", true); got != want || s.scanned > 0 {
		t.Errorf("after a create: measured %v by reading %d keys, want %v without any", got, s.scanned, want)
	}
}

type boundFunc func() (bytes, keys int64, ok bool)

func (f boundFunc) UpperBound(rangepb.Span) (int64, int64, bool) { return f() }

func TestPutsDoNotWaitForTheScanOfALargePrefix(t *testing.T) {
	const keys = 2000
	s := &store{kvs: map[string]*mvccpb.KeyValue{}, during: func() {}}
	m := NewMeter(s)
	m.Cut(&placementpb.Cut{Policy: policyOf("a/")})
	for i := range keys {
		s.write(m, fmt.Sprintf("a/%04d", i), len(zeros))
	}
	s.untold = nil // as before a start
	want := Amount{keys * int64(len("a/0000")+len(zeros)), keys}
	asked := 0
	m.Sizes = boundFunc(func() (int64, int64, bool) {
		asked++
		return want.Bytes, want.Keys, asked > 1 // The sizes are restored meanwhile.
	})
	span := &placementpb.QuotaSpan{Start: []byte("a/"), End: []byte("a0"), RangeId: 1, Resolve: s.revision}
	got, ok := m.measure(t.Context(), span)
	if !ok || got.Bytes < want.Bytes || got.Keys < want.Keys || s.scanned > keys/3 {
		t.Errorf("a bound of %v (%t) after reading %d keys; there are %v", got, ok, s.scanned, want)
	}
	span.Exact = true
	if got, _ := m.measure(t.Context(), span); got != want {
		t.Errorf("measured %v, want %v", got, want)
	}
	span.Exact = false
	s.scanned = 0
	if got, _ := m.measure(t.Context(), span); got != want || s.scanned > 0 {
		t.Errorf("after a scan: measured %v by reading %d keys, want %v without any", got, s.scanned, want)
	}
}

func BenchmarkEnter(b *testing.B) {
	for _, quotas := range []int{0, placementpb.MaxQuotas} {
		b.Run(fmt.Sprint(quotas, "-quotas"), func(b *testing.B) {
			var prefixes []string
			for i := range quotas {
				prefixes = append(prefixes, fmt.Sprintf("/tenant-%04d/", i))
			}
			g := NewGate(Cluster{})
			g.Cut(&placementpb.Cut{Policy: policyOf(prefixes...)})
			for _, a := range g.overlapping(nil) {
				a.measured(a.begin(true), Amount{})
			}
			req := &mvcc.Request{Put: &pb.PutRequest{Key: []byte("/tenant-1234/key")}}
			b.ReportAllocs()
			for b.Loop() {
				if ticket := g.Enter(req); ticket != nil {
					ticket.Done(false)
				}
			}
		})
	}
}
