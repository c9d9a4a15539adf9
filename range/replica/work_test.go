package replica_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// workLog is a replica.Worker that remembers what it is told.
type workLog struct {
	progress int64
	// expected has the large entries, and before the progress when the first was announced.
	expected []int
	before   int64
}

func (w *workLog) Progress(_ uint64, bytes int64) { w.progress += bytes }

func (w *workLog) ExpectEntry(bytes int) {
	if bytes >= 2<<20 {
		if w.expected = append(w.expected, bytes); len(w.expected) == 1 {
			w.before = w.progress - int64(bytes)
		}
	}
}

// withLargeValues returns a leader that has three values of 1 MiB.
func withLargeValues(t *testing.T) (*node, *workLog) {
	link, log := &instantLink{next: 2}, &workLog{}
	n := &node{tb: t, id: 1, link: link, worker: log}
	link.node = n
	n.open()
	t.Cleanup(func() { n.close() })
	n.bootstrap(descriptor(1, "", "", 1, 1), 1)
	for i := range 3 {
		mustWrite(t, n.do(1, put(fmt.Sprint("k", i), strings.Repeat("v", 1<<20))))
	}
	*log = workLog{}
	return n, log
}

func putOp(p *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: p}}
}

func TestKeptValuesAreReportedBeforeTheyAreEncodedAndApplied(t *testing.T) {
	n, log := withLargeValues(t)
	txn := &pb.TxnRequest{}
	for i := range 3 {
		txn.Success = append(txn.Success, putOp(&pb.PutRequest{Key: fmt.Append(nil, "k", i), IgnoreValue: true}))
	}
	mustWrite(t, n.do(1, &mvcc.Request{Txn: txn}))
	if len(log.expected) != 2 || slices.Min(log.expected) < 3<<20 || log.before < 3<<20 {
		t.Errorf("entries of %v bytes were announced, the first after %d bytes of progress", log.expected, log.before)
	}
}

func TestSmallRequestsThatReadMuchLeaveTheWorker(t *testing.T) {
	n, _ := withLargeValues(t)
	get := func(r *pb.RangeRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
	}
	compare := &pb.Compare{Key: []byte("k0"), Target: pb.Compare_VALUE, Result: pb.Compare_NOT_EQUAL}
	for name, txn := range map[string]*pb.TxnRequest{
		"compared values": {Compare: slices.Repeat([]*pb.Compare{compare}, 100)},
		"counted keys":    {Success: slices.Repeat([]*pb.RequestOp{get(&pb.RangeRequest{Key: []byte("k0"), CountOnly: true})}, 100)},
		"counted spans":   {Success: slices.Repeat([]*pb.RequestOp{get(&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), CountOnly: true})}, 200)},
	} {
		txn.Success = append(txn.Success, putOp(&pb.PutRequest{Key: []byte("x")}))
		if res := n.do(1, &mvcc.Request{Txn: txn}); res == nil || !errors.Is(res.Err, replica.ErrTooWide) {
			t.Errorf("%s: %+v", name, res)
		}
	}
}

func TestRequestsWithoutEffectsAreEvaluatedInTurns(t *testing.T) {
	n, log := withLargeValues(t)
	const requests = 100
	answered := 0
	for range requests {
		n.store.Post(1, &replica.Write{Epoch: 1, Req: cas("k0", "another", "v"), Done: func(_ *mvcc.Result, a rangepb.WriteAnswer) {
			if a.NoEffect {
				answered++
			}
		}})
	}
	for worked := true; worked; {
		before := log.progress
		var err error
		if worked, err = n.store.RunRound(0); err != nil {
			t.Fatal(err)
		}
		if work := log.progress - before; work > 40<<20 {
			t.Fatalf("one round read %d MiB", work>>20)
		}
	}
	if answered != requests || log.progress < requests<<20 {
		t.Errorf("%d requests were answered after %d MiB of progress", answered, log.progress>>20)
	}
}

func (*workLog) Crowded(uint64) bool { return false }

func (*workLog) SlackTicks() int { return 0 }
