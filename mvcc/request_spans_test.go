package mvcc

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// plainAccess returns the span of an operation in memory of its own.
func plainAccess(key, rangeEnd []byte, write bool) Access {
	start, end := interval(key, rangeEnd)
	if emptyInterval(start, end) {
		start, end = interval(key, nil)
	}
	return Access{start, end, write}
}

func TestSpanOfOneKeyAtEveryLength(t *testing.T) {
	for n := range 200 {
		key := bytes.Repeat([]byte{0xff}, n)
		if got, want := onlyAccess(key, nil, true), []Access{plainAccess(key, nil, true)}; !reflect.DeepEqual(got, want) || cap(got[0].Start) != n {
			t.Fatalf("key of %d bytes: got %v, want %v", n, got, want)
		}
	}
}

func TestSpansThatShareMemoryAreThoseOfEachOperation(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	randomKey := func() []byte { return bytes.Repeat([]byte{byte(r.IntN(3))}, 1+r.IntN(1<<r.IntN(14))) }
	for range 200 {
		txn, want := new(pb.TxnRequest), []Access{}
		for range r.IntN(100) {
			op := &pb.DeleteRangeRequest{Key: randomKey()}
			if r.IntN(4) == 0 {
				op.RangeEnd = randomKey()
			}
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: op}})
			want = append(want, plainAccess(op.Key, op.RangeEnd, true))
		}
		got := (&Request{Txn: txn}).Spans()
		for _, a := range got {
			_, _ = append(a.Start, 9), append(a.End, 9) // Neither may reach a neighbour.
		}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
}
