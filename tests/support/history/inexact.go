package history

import (
	"bytes"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// made reports whether the effects of the request are the events of a revision. A delete that counted
// too few keys ends the others last, so their order may differ. One that reported no key has made nothing.
func (o *Op) made(effects, events []Event) bool {
	if a, ok := o.Answer.(*pb.DeleteRangeResponse); ok && o.Outcome == OK && a.Deleted == 0 {
		return false
	}
	if o.WrongCounts && o.Delete != nil {
		events = slices.SortedFunc(slices.Values(events), func(a, b Event) int { return bytes.Compare(a.Kv.Key, b.Kv.Key) })
	}
	return sameEvents(effects, events)
}

// answers reports whether the request got the model's answer.
func (o *Op) answers(want proto.Message) bool {
	got := clean(o.Answer)
	if o.WrongCounts {
		want = proto.Clone(want)
		o.dropIntervals(got)
		o.dropIntervals(want)
	}
	return proto.Equal(got, want)
}

// dropIntervals removes from an answer the rows and counts of intervals.
func (o *Op) dropIntervals(answer proto.Message) {
	drop := func(r *pb.RangeRequest, a *pb.RangeResponse) {
		if len(r.GetRangeEnd()) > 0 && a != nil {
			a.Kvs, a.Count, a.More = nil, 0, false
		}
	}
	switch a := answer.(type) {
	case *pb.RangeResponse:
		drop(o.Range, a)
	case *pb.DeleteRangeResponse:
		if len(o.Delete.RangeEnd) > 0 {
			a.PrevKvs, a.Deleted = nil, 0
		}
	case *pb.TxnResponse:
		ops := o.Txn.Failure
		if a.Succeeded {
			ops = o.Txn.Success
		}
		for i := range min(len(ops), len(a.Responses)) {
			drop(ops[i].GetRequestRange(), a.Responses[i].GetResponseRange())
		}
	}
}
