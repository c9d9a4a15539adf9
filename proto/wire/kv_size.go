package wire

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// Size is proto.Size. It adds up the puts of a transaction itself, because protobuf reflects on each operation's oneof.
func Size(m proto.Message) int {
	txn, ok := m.(*pb.TxnRequest)
	if !ok {
		return proto.Size(m)
	}
	size := txnSize(txn)
	if invariants.Enabled && size != proto.Size(m) {
		invariants.Failf("encoding: %v has %d bytes, and protobuf counts %d", m, size, proto.Size(m))
	}
	return size
}

// fieldSize is that of a length-delimited field with a number below 16.
func fieldSize(content int) int { return 1 + protowire.SizeBytes(content) }

func txnSize(txn *pb.TxnRequest) int {
	size := len(txn.ProtoReflect().GetUnknown())
	for _, c := range txn.GetCompare() {
		size += fieldSize(proto.Size(c))
	}
	for _, ops := range [2][]*pb.RequestOp{txn.GetSuccess(), txn.GetFailure()} {
		for _, op := range ops {
			size += fieldSize(operationSize(op))
		}
	}
	return size
}

func operationSize(op *pb.RequestOp) int {
	switch o := op.GetRequest().(type) {
	case *pb.RequestOp_RequestPut:
		return fieldSize(proto.Size(o.RequestPut)) + len(op.ProtoReflect().GetUnknown())
	case *pb.RequestOp_RequestTxn:
		return fieldSize(txnSize(o.RequestTxn)) + len(op.ProtoReflect().GetUnknown())
	}
	return proto.Size(op)
}
