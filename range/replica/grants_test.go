package replica

import (
	"reflect"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// evaluatedWrite is a write whose effects attach keys to leases; 0 for none.
func evaluatedWrite(leases ...int64) *request {
	q := newWriteRequest(&Write{Req: &mvcc.Request{}})
	q.result = &mvcc.Result{}
	for _, id := range leases {
		q.result.Effects = append(q.result.Effects, mvcc.Effect{Lease: id})
	}
	return q
}

// TestWritesShareAQuestion: the writes of a pass share a question, in the order of the
// queue, each with the leases that it attaches keys to, unless they have different permits;
// and nothing is asked twice.
func TestWritesShareAQuestion(t *testing.T) {
	type question struct {
		seq         uint64
		count       int
		permit      uint64
		leases      []int64
		leaseWrites []uint32
	}
	g := grantQueue{nextSeq: 1}
	ask := func() (got []question) {
		g.ask(func(r *placementpb.GrantRequest) {
			got = append(got, question{r.Seq, int(r.Count), r.Permit, r.Leases, r.LeaseWrites})
		})
		return got
	}
	for _, q := range []*request{evaluatedWrite(0), evaluatedWrite(0), evaluatedWrite(7, 7, 8), evaluatedWrite(7), evaluatedWrite(0)} {
		g.push(q, 10)
	}
	want := []question{{1, 5, 0, []int64{7, 8, 7}, []uint32{2, 2, 3}}}
	if got := ask(); !reflect.DeepEqual(got, want) {
		t.Errorf("asked %v, want %v", got, want)
	}
	if got := ask(); got != nil {
		t.Errorf("asked again: %v", got)
	}
	g.push(evaluatedWrite(0), 10)
	if got, want := ask(), []question{{6, 1, 0, nil, nil}}; !reflect.DeepEqual(got, want) {
		t.Errorf("asked %v, want %v", got, want)
	}
	for i, permit := range []uint64{4, 4, 5, 5, 4} {
		q := evaluatedWrite(int64(i))
		q.write.Req.Permit = permit
		g.push(q, 10)
	}
	if got, want := ask(), []question{
		{7, 2, 4, []int64{1}, []uint32{1}}, {9, 2, 5, []int64{2, 3}, []uint32{0, 1}}, {11, 1, 4, []int64{4}, []uint32{0}},
	}; !reflect.DeepEqual(got, want) {
		t.Errorf("asked %v, want %v", got, want)
	}
}

// TestWritesThatPutNothingAreNamed: so that NOSPACE lets them pass (R9, etcd/X12).
func TestWritesThatPutNothingAreNamed(t *testing.T) {
	g := grantQueue{nextSeq: 1}
	for _, deletes := range [][]bool{{true}, {false}, {true, false}, {true, true}, {false, true}} {
		q := newWriteRequest(&Write{Req: &mvcc.Request{}})
		q.result = &mvcc.Result{}
		for _, tombstone := range deletes {
			q.result.Effects = append(q.result.Effects, mvcc.Effect{Tombstone: tombstone})
		}
		g.push(q, 10)
	}
	var got []uint32
	g.ask(func(r *placementpb.GrantRequest) { got = append(got, r.Frees...) })
	if want := []uint32{0, 3}; !slices.Equal(got, want) {
		t.Errorf("named are %d, want %d", got, want)
	}
}

// TestGrantsAreTakenInOrder: a grant is for the first write, or for one that is not in the
// queue any more; what the writes weigh is counted as long as they are in it.
func TestGrantsAreTakenInOrder(t *testing.T) {
	g := grantQueue{nextSeq: 4}
	if q, ok := g.take(3); q != nil || !ok {
		t.Errorf("from an empty queue: %v, %v", q, ok)
	}
	first, second := evaluatedWrite(0), evaluatedWrite(0)
	g.push(first, 1000)
	g.push(second, 50)
	if first.seq != 4 || second.seq != 5 || first.stage != stageAsked || g.charged != first.bytes+second.bytes+1050 {
		t.Fatalf("seqs %d and %d, stage %d, %d bytes", first.seq, second.seq, first.stage, g.charged)
	}
	if q, ok := g.take(3); q != nil || !ok {
		t.Errorf("a seq before the first: %v, %v", q, ok)
	}
	if q, ok := g.take(5); q != nil || ok {
		t.Errorf("a seq behind the first: %v, %v", q, ok)
	}
	if q, ok := g.take(4); q != first || !ok {
		t.Errorf("the first: %v, %v", q, ok)
	}
	if q, ok := g.take(5); q != second || !ok || g.charged != 0 {
		t.Errorf("the second: %v, %v, %d bytes are left", q, ok, g.charged)
	}
}
