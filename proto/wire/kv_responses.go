package wire

import (
	"bytes"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// HeaderOf returns the header of a response of etcd's API, and nil for any other message.
func HeaderOf(response any) *pb.ResponseHeader {
	if r, ok := response.(interface{ GetHeader() *pb.ResponseHeader }); ok {
		return r.GetHeader()
	}
	return nil
}

// minRepeated is the number of equal operations from which MarshalRepeated copies them.
const minRepeated = 4

// MarshalRepeated encodes the response of a transaction whose operations all have the same answer, as the puts of a bulk
// load do. It encodes that answer once. ok is false for any other message.
func MarshalRepeated(m proto.Message) (b []byte, ok bool) {
	txn, _ := m.(*pb.TxnResponse)
	ops := txn.GetResponses()
	if len(ops) < minRepeated || !isKnown(txn) {
		return nil, false
	}
	for _, op := range ops[1:] {
		if !sameAcknowledgement(op, ops[0]) {
			return nil, false
		}
	}
	head, headErr := proto.Marshal(&pb.TxnResponse{Header: txn.Header, Succeeded: txn.Succeeded})
	one, err := proto.Marshal(&pb.TxnResponse{Responses: ops[:1]})
	if headErr != nil || err != nil {
		return nil, false // Protobuf reports it to the caller again.
	}
	b = slices.Grow(head, len(ops)*len(one))
	for range ops {
		b = append(b, one...)
	}
	if invariants.Enabled {
		if want, _ := proto.Marshal(m); !bytes.Equal(b, want) {
			invariants.Failf("encoding: %v is %x, and protobuf encodes %x", m, b, want)
		}
	}
	return b, true
}

// sameAcknowledgement reports whether two operations are equal, and are puts without previous values or transactions of such puts.
func sameAcknowledgement(a, b *pb.ResponseOp) bool {
	if !isKnown(a) || !isKnown(b) {
		return false
	}
	if x, y := a.GetResponsePut(), b.GetResponsePut(); x != nil && y != nil {
		return x.PrevKv == nil && y.PrevKv == nil && isKnown(x) && isKnown(y) && sameHeader(x.Header, y.Header)
	}
	x, y := a.GetResponseTxn(), b.GetResponseTxn()
	if x == nil || y == nil || !isKnown(x) || !isKnown(y) {
		return false
	}
	return x.Succeeded == y.Succeeded && sameHeader(x.Header, y.Header) && slices.EqualFunc(x.Responses, y.Responses, sameAcknowledgement)
}

func sameHeader(a, b *pb.ResponseHeader) bool {
	if a == nil || b == nil || !isKnown(a) || !isKnown(b) {
		return false
	}
	return a.Revision == b.Revision && a.ClusterId == b.ClusterId && a.MemberId == b.MemberId && a.RaftTerm == b.RaftTerm
}

// isKnown reports whether a message has no unknown field of its own.
func isKnown(m proto.Message) bool { return len(m.ProtoReflect().GetUnknown()) == 0 }
