package mvcc

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// plainDuplicates applies the duplicate rule level by level, and returns all that the operations write.
func plainDuplicates(ops []*pb.RequestOp) (puts []string, deletes []*pb.DeleteRangeRequest, found bool) {
	put := func(keys ...string) {
		for _, k := range keys {
			found = found || slices.Contains(puts, k) || slices.ContainsFunc(deletes, func(d *pb.DeleteRangeRequest) bool {
				return len(d.RangeEnd) == 0 && k == string(d.Key) || string(d.Key) <= k && k < string(d.RangeEnd)
			})
		}
		puts = append(puts, keys...)
	}
	for _, op := range ops {
		if d := op.GetRequestDeleteRange(); d != nil {
			deletes = append(deletes, d)
		}
	}
	for _, op := range ops {
		if txn := op.GetRequestTxn(); txn != nil {
			thenPuts, thenDeletes, inThen := plainDuplicates(txn.Success)
			elsePuts, elseDeletes, inElse := plainDuplicates(txn.Failure)
			found = found || inThen || inElse
			put(slices.Concat(thenPuts, elsePuts)...)
			deletes = slices.Concat(deletes, thenDeletes, elseDeletes)
		}
	}
	for _, op := range ops {
		if p := op.GetRequestPut(); p != nil {
			put(string(p.Key))
		}
	}
	return puts, deletes, found
}

func randomNestedOps(rng *rand.Rand, depth int) (ops []*pb.RequestOp) {
	key := func() string { return string(rune('a' + rng.IntN(12))) }
	for range rng.IntN(4) {
		switch kind := rng.IntN(8); {
		case kind < 4 && depth > 0:
			ops = append(ops, opTxn(&pb.TxnRequest{Success: randomNestedOps(rng, depth-1), Failure: randomNestedOps(rng, depth-1)}))
		case kind == 4:
			ops = append(ops, opDelete(key(), []string{"", "", "\x00", key()}[rng.IntN(4)]))
		default:
			ops = append(ops, opPut(key()))
		}
	}
	return ops
}

func TestDuplicateRuleEqualsThePlainComputation(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	outcomes := map[bool]int{}
	for range 30_000 {
		txn := then(randomNestedOps(rng, 1+rng.IntN(3))...)
		_, _, want := plainDuplicates(txn.Success)
		if err := CheckRequest(&Request{Txn: txn}, Limits{}); errors.Is(err, ErrDuplicateKey) != want {
			t.Fatalf("got %v, want a duplicate: %v, in %v", err, want, txn)
		}
		outcomes[want]++
	}
	if min(outcomes[true], outcomes[false]) < 3000 {
		t.Errorf("the requests are one-sided: %v", outcomes)
	}
}

func TestDuplicateRuleCostsTheSameAtAnyDepth(t *testing.T) {
	var writes []*pb.RequestOp
	for i := range 1000 {
		writes = append(writes, opPut(fmt.Sprint("p", i)), opDelete(fmt.Sprint("d", i), ""))
	}
	allocations := func(depth int) float64 {
		txn := then(writes...)
		for level := range depth {
			nested, other := []*pb.RequestOp{opTxn(txn)}, []*pb.RequestOp{opDelete("other", "")}
			if txn = (&pb.TxnRequest{Success: nested, Failure: other}); level%2 == 0 {
				txn.Success, txn.Failure = other, nested
			}
		}
		return testing.AllocsPerRun(1, func() {
			if err := CheckRequest(&Request{Txn: txn}, Limits{MaxTxnOps: 4000}); err != nil {
				t.Fatal(err)
			}
		})
	}
	if flat, deep := allocations(0), allocations(100); deep > 2*flat {
		t.Errorf("the check makes %v allocations under 100 levels, and %v without them", deep, flat)
	}
}
