package bulk

import (
	"bytes"
	"cmp"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/compat"
)

// fullSortRows is the number of rows up to which a sort with a limit keeps etcd's order of ties (D8).
const fullSortRows = 10_000

func (r *run) drawSort(request *pb.RangeRequest) {
	request.SortOrder = oneOf(r.rng, pb.RangeRequest_ASCEND, pb.RangeRequest_DESCEND)
	request.SortTarget = pb.RangeRequest_SortTarget(r.rng.IntN(len(pb.RangeRequest_SortTarget_name)))
	if request.SortTarget == pb.RangeRequest_VALUE {
		request.KeysOnly = false // only the values show which rows tie
	}
	if r.chance(30) {
		r.drawFilter(request)
	}
}

func (r *run) drawFilter(request *pb.RangeRequest) {
	filter := oneOf(r.rng, &request.MinModRevision, &request.MaxModRevision, &request.MinCreateRevision, &request.MaxCreateRevision)
	*filter = r.drawRevision()
}

// compareRanking compares a large sort exactly, with a stable sort of etcd's unsorted list.
func (r *run) compareRanking() {
	s := r.drawSpan()
	request := &pb.RangeRequest{Key: s.key, RangeEnd: s.end, KeysOnly: true}
	op := compat.Op{Kind: compat.Range, Request: request}
	want := r.askEtcd(op).(*pb.RangeResponse).Kvs
	if len(want) <= fullSortRows {
		return
	}
	request.Limit = oneOf[int64](r.rng, 1, 10, fullSortRows)
	request.SortOrder = oneOf(r.rng, pb.RangeRequest_ASCEND, pb.RangeRequest_DESCEND)
	request.SortTarget = oneOf(r.rng, pb.RangeRequest_VERSION, pb.RangeRequest_CREATE, pb.RangeRequest_MOD)
	slices.SortStableFunc(want, orderOf(request))
	got := r.read(compat.Range, request).Response().(*pb.RangeResponse).Kvs // with the members' ties
	if !slices.EqualFunc(got, want[:request.Limit], func(a, b *mvccpb.KeyValue) bool { return bytes.Equal(a.Key, b.Key) }) {
		r.t.Fatalf("at revision %d, ties are not broken by key: %s", r.history.current, op)
	}
}

func orderOf(r *pb.RangeRequest) func(a, b *mvccpb.KeyValue) int {
	return func(a, b *mvccpb.KeyValue) int {
		if r.SortOrder == pb.RangeRequest_DESCEND {
			a, b = b, a
		}
		switch r.SortTarget {
		case pb.RangeRequest_VERSION:
			return cmp.Compare(a.Version, b.Version)
		case pb.RangeRequest_CREATE:
			return cmp.Compare(a.CreateRevision, b.CreateRevision)
		case pb.RangeRequest_MOD:
			return cmp.Compare(a.ModRevision, b.ModRevision)
		case pb.RangeRequest_VALUE:
			return bytes.Compare(a.Value, b.Value)
		}
		return bytes.Compare(a.Key, b.Key)
	}
}

// allowTiesByKey applies D8. Where a sort may be large and got has its ties in key order, each row of
// want gives way to another key of got that ties with it.
func allowTiesByKey(request, want, got proto.Message) {
	switch request := request.(type) {
	case *pb.RangeRequest:
		want, got := want.(*pb.RangeResponse), got.(*pb.RangeResponse)
		mayBeLarge := want.GetCount() > fullSortRows || request.GetSortTarget() == pb.RangeRequest_VALUE
		if !mayBeLarge || !want.GetMore() || len(want.Kvs) != len(got.GetKvs()) {
			return
		}
		order := orderOf(request)
		if !slices.IsSortedFunc(got.Kvs, func(a, b *mvccpb.KeyValue) int { return cmp.Or(order(a, b), bytes.Compare(a.Key, b.Key)) }) {
			return
		}
		for i, kv := range got.Kvs {
			if order(want.Kvs[i], kv) == 0 && !bytes.Equal(want.Kvs[i].Key, kv.Key) {
				want.Kvs[i] = proto.CloneOf(kv)
			}
		}
	case *pb.TxnRequest:
		want, got := want.(*pb.TxnResponse), got.(*pb.TxnResponse)
		ops := request.GetFailure()
		if want.GetSucceeded() {
			ops = request.GetSuccess()
		}
		for i := range min(len(want.GetResponses()), len(got.GetResponses())) {
			allowTiesByKey(ops[i].GetRequestRange(), want.Responses[i].GetResponseRange(), got.Responses[i].GetResponseRange())
			allowTiesByKey(ops[i].GetRequestTxn(), want.Responses[i].GetResponseTxn(), got.Responses[i].GetResponseTxn())
		}
	}
}
