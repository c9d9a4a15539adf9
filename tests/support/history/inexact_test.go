package history

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

func TestCountAndMoreAreChecked(t *testing.T) {
	a := &mvccpb.KeyValue{Key: []byte("a"), CreateRevision: 2, ModRevision: 2, Version: 1}
	b := &mvccpb.KeyValue{Key: []byte("b"), CreateRevision: 2, ModRevision: 2, Version: 1}
	page := func(count int64, more bool) *Op {
		return &Op{
			Range:  &pb.RangeRequest{Key: a.Key, RangeEnd: []byte("c"), Limit: 1},
			Answer: &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 2}, Kvs: []*mvccpb.KeyValue{a}, Count: count, More: more},
		}
	}
	del := func(count int64) *Op {
		return &Op{
			Delete: &pb.DeleteRangeRequest{Key: a.Key, RangeEnd: []byte("c")},
			Answer: &pb.DeleteRangeResponse{Header: &pb.ResponseHeader{Revision: 3}, Deleted: count},
		}
	}
	for name, c := range map[string]struct {
		op      *Op
		deleted string
		// Whether the history passes without and with WrongCounts.
		exact, excused bool
	}{
		"right page":        {page(2, true), "", true, true},
		"wrong count":       {page(3, true), "", false, true},
		"wrong more":        {page(2, false), "", false, true},
		"right delete":      {del(2), "ab", true, true},
		"miscounted delete": {del(1), "ab", false, true},
		"reordered delete":  {del(2), "ba", false, true},
		"incomplete delete": {del(1), "a", false, false},
	} {
		run := &Run{Ops: []*Op{c.op}, Truth: []Event{{Kv: a}, {Kv: b}}, Copied: 2}
		for _, key := range []byte(c.deleted) {
			run.Truth = append(run.Truth, Event{Delete: true, Kv: &mvccpb.KeyValue{Key: []byte{key}, ModRevision: 3}})
		}
		for i, want := range []bool{c.exact, c.excused} {
			c.op.WrongCounts = i == 1
			if errs := Check(run); (len(errs) == 0) != want {
				t.Errorf("%s, WrongCounts=%t: %v", name, c.op.WrongCounts, errs)
			}
		}
	}
}

func TestAnEmptyDeleteDoesNotTakeTheRevisionOfAnother(t *testing.T) {
	key, header := []byte("a"), &pb.ResponseHeader{Revision: 3}
	errs := Check(&Run{
		Ops: []*Op{
			{Delete: &pb.DeleteRangeRequest{Key: key, RangeEnd: []byte("b")}, Answer: &pb.DeleteRangeResponse{Header: header}, WrongCounts: true},
			{Delete: &pb.DeleteRangeRequest{Key: key}, Answer: &pb.DeleteRangeResponse{Header: header, Deleted: 1}},
		},
		Truth: []Event{
			{Kv: &mvccpb.KeyValue{Key: key, CreateRevision: 2, ModRevision: 2, Version: 1}},
			{Kv: &mvccpb.KeyValue{Key: key, ModRevision: 3}, Delete: true},
		},
		Copied: 2,
	})
	if len(errs) > 0 {
		t.Error(errs)
	}
}
