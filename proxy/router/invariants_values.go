package router

import (
	"bytes"
	"math"
	"reflect"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// verifiedOperations is how many compares, and how many operations of each branch, are tried.
const verifiedOperations = 8

// verifyIgnoresValues checks that a transaction can do without stored values. A second read would be a
// message, so each of its parts is evaluated on invented keys, with a value and without.
func verifyIgnoresValues(t *pb.TxnRequest) {
	for _, c := range t.Compare[:min(len(t.Compare), verifiedOperations)] {
		part := &pb.TxnRequest{Compare: []*pb.Compare{c}}
		verifyIgnoresValue(part, c.GetValue())
		verifyIgnoresValue(part, append(bytes.Clone(c.GetValue()), 'v'))
	}
	for _, ops := range [][]*pb.RequestOp{t.Success, t.Failure} {
		for _, op := range ops[:min(len(ops), verifiedOperations)] {
			if nested := op.GetRequestTxn(); nested != nil {
				verifyIgnoresValues(nested)
			} else {
				verifyIgnoresValue(&pb.TxnRequest{Success: []*pb.RequestOp{op}}, []byte("v"))
			}
		}
	}
}

func verifyIgnoresValue(part *pb.TxnRequest, value []byte) {
	want, err := mvcc.Evaluate(uniformView{value}, &mvcc.Request{Txn: part}, mvcc.Env{})
	if err != nil {
		return
	}
	got, err := mvcc.Evaluate(uniformView{}, &mvcc.Request{Txn: part}, mvcc.Env{})
	if err != nil || !proto.Equal(got.Txn, want.Txn) || !reflect.DeepEqual(got.Effects, want.Effects) {
		invariants.Failf("values: {%.500v} is evaluated without the stored value, on which it depends (error %v)", part, err)
	}
}

// uniformView has one value under every key that it is asked for, and under the first key of every span.
type uniformView struct{ value []byte }

func (v uniformView) Revision() int64                  { return math.MaxInt64 }
func (v uniformView) Count(_, _ []byte) (int64, error) { return 1, nil }
func (v uniformView) At(int64) (mvcc.View, error)      { return v, nil }

func (v uniformView) Get(key []byte) (*mvccpb.KeyValue, error) {
	return &mvccpb.KeyValue{Key: key, Value: v.value, CreateRevision: 1, ModRevision: 1, Version: 1}, nil
}

// Head implements mvcc.View.
func (v uniformView) Head(key []byte) (mvcc.Head, error) { return mvcc.HeadByGet(v, key) }

// Batch implements mvcc.View.
func (v uniformView) Batch() mvcc.BatchReader { return mvcc.OneByOne{View: v} }

func (v uniformView) Scan(start, _ []byte, _ mvcc.ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	kv, _ := v.Get(start)
	_, err := fn(kv)
	return err
}
