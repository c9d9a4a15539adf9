package quota

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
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
		want map[int]usage.Amount
	}{
		"outside":           {&pb.TxnRequest{Success: ops(put("a", "x"), put("a0", "x"), put("c/", "x"))}, nil},
		"sums by quota":     {&pb.TxnRequest{Success: ops(put("b/1", "x"), put("a/", "x"), nested)}, map[int]usage.Amount{0: {Bytes: 3, Keys: 1}, 1: {Bytes: 9, Keys: 2}}},
		"larger branch":     {&pb.TxnRequest{Success: ops(put("a/1", "xxxxxx")), Failure: ops(put("a/1", ""), put("a/2", ""))}, map[int]usage.Amount{0: {Bytes: 9, Keys: 2}}},
		"guarded update":    {&pb.TxnRequest{Compare: modIs("a/1", 7), Success: ops(put("a/1", "x"))}, map[int]usage.Amount{0: {Bytes: 4}}},
		"guarded create":    {&pb.TxnRequest{Compare: modIs("a/1", 0), Success: ops(put("a/1", "x"))}, map[int]usage.Amount{0: {Bytes: 4, Keys: 1}}},
		"another key":       {&pb.TxnRequest{Compare: modIs("a/2", 7), Success: ops(put("a/1", "x"))}, map[int]usage.Amount{0: {Bytes: 4, Keys: 1}}},
		"the guard's other": {&pb.TxnRequest{Compare: modIs("a/1", 7), Failure: ops(put("a/1", "x"))}, map[int]usage.Amount{0: {Bytes: 4, Keys: 1}}},
	} {
		got := chargesOf(policyOf("a/", "b/"), &mvcc.Request{Txn: c.txn})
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
			a.setQuota(usage.Amount{Bytes: quota})
			switch p := random.IntN(100); {
			case p < 45:
				if c := (usage.Amount{Bytes: 1 + random.Int64N(largest), Keys: 1}); a.take(demand{charge: c}) {
					pending = append(pending, func() { held += c.Bytes; pending = append(pending, func() { a.end(c) }) })
				}
			case p < 55:
				m := a.begin(true)
				pending = append(pending, func() {
					used := held
					pending = append(pending, func() { a.measured(m, usage.Use{Amount: usage.Amount{Bytes: used}}) })
				})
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
	a := &account{quota: usage.Amount{Bytes: 1600}}
	var results []error
	wait := func(c usage.Amount) {
		a.waiting = append(a.waiting, &waiter{demand: demand{charge: c}, after: a.begun, decide: func(err error) { results = append(results, err) }})
	}
	estimate, old := a.begin(false), a.begin(true)
	wait(usage.Amount{Bytes: 50, Keys: 1})
	a.measured(estimate, usage.Use{Amount: usage.Amount{Bytes: 5000}})
	if a.measured(old, usage.Use{Amount: usage.Amount{Bytes: 1600}}); len(results) > 0 {
		t.Fatalf("decided early: %v", results)
	}
	wait(usage.Amount{Bytes: 50})
	wait(usage.Amount{Bytes: 101})
	a.measured(a.begin(false), usage.Use{Amount: usage.Amount{Bytes: 1600}})
	if len(results) != 3 || !errors.Is(results[0], ErrPrefixFull) || results[1] != nil || !errors.Is(results[2], ErrPrefixFull) {
		t.Fatalf("a create, an update and a large update: %v", results)
	}
	wait(usage.Amount{Bytes: 50, Keys: 1})
	if a.setQuota(usage.Amount{}); len(results) != 4 || results[3] != nil {
		t.Fatalf("after the removal of the quota: %v", results)
	}
}

func BenchmarkEnter(b *testing.B) {
	for _, quotas := range []int{0, placementpb.MaxQuotas} {
		b.Run(fmt.Sprint(quotas, "-quotas"), func(b *testing.B) {
			var prefixes []string
			for i := range quotas {
				prefixes = append(prefixes, fmt.Sprintf("/tenant-%04d/", i))
			}
			g := NewPrefixGate(nil, nil)
			g.Cut(&placementpb.Cut{Policy: policyOf(prefixes...)})
			for _, a := range g.overlapping(nil) {
				a.measured(a.begin(true), usage.Use{Amount: usage.Amount{}})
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
