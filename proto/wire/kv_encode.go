package wire

import (
	"bytes"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// The code in kv*.go encodes the messages of etcd's Put, Range, DeleteRange and Txn, and decodes their requests, without
// reflection. protobuf reflects on each oneof whenever it sizes, encodes or decodes a transaction, and
// allocates every wrapper and every copy of a key. Other messages are left to protobuf.

// Knows reports whether v is a request or response that kv*.go encodes.
func Knows(v any) bool {
	switch v.(type) {
	case *pb.PutRequest, *pb.RangeRequest, *pb.DeleteRangeRequest, *pb.TxnRequest,
		*pb.PutResponse, *pb.RangeResponse, *pb.DeleteRangeResponse, *pb.TxnResponse:
		return true
	}
	return false
}

// Size is proto.Size, but does not cache the result in the message.
func Size(m proto.Message) int {
	if !Knows(m) {
		return proto.Size(m)
	}
	var e encoder
	e.message(m)
	if invariants.Enabled && e.Len != proto.Size(m) {
		invariants.Failf("encoding: %T has %d bytes, and protobuf counts %d", m, e.Len, proto.Size(m))
	}
	return e.Len
}

// Marshal is proto.Marshal.
func Marshal(m proto.Message) ([]byte, error) {
	if !Knows(m) {
		return proto.Marshal(m)
	}
	b := make([]byte, Size(m))
	Fill(b, m)
	return b, nil
}

// Fill encodes a message that Knows accepts into b, whose length is the message's Size.
func Fill(b []byte, m proto.Message) {
	e := encoder{FieldWriter{Buffer: b}}
	e.message(m)
	if invariants.Enabled {
		if want, err := proto.Marshal(m); err != nil || !bytes.Equal(b, want) {
			invariants.Failf("encoding: %T is %x, and protobuf encodes %x: %v", m, b, want, err)
		}
	}
}

// AppendEvent appends an event as it stands in a WatchResponse. previous may be nil.
func AppendEvent(b []byte, kind mvccpb.Event_EventType, kv, previous *mvccpb.KeyValue) []byte {
	var sizer encoder
	sizer.event(kind, kv, previous)
	from := len(b)
	b = slices.Grow(b, sizer.Len)[:from+sizer.Len]
	(&encoder{FieldWriter{Buffer: b[from:]}}).event(kind, kv, previous)
	if invariants.Enabled {
		want, err := proto.Marshal(&pb.WatchResponse{Events: []*mvccpb.Event{{Type: kind, Kv: kv, PrevKv: previous}}})
		if err != nil || !bytes.Equal(b[from:], want) {
			invariants.Failf("encoding: an event is %x, and protobuf encodes %x: %v", b[from:], want, err)
		}
	}
	return b
}

// NextEvent takes the first of some events that AppendEvent has encoded, and returns its key and its size.
func NextEvent(events *[]byte) (key []byte, size int) {
	before := len(*events)
	_, _, event := NextField(events)
	return FindField(FindField(event, 2), 1), before - len(*events)
}

// encoder writes fields in the reverse of protobuf's order: unknown ones, oneofs, then by falling number.
type encoder struct{ FieldWriter }

func (e *encoder) nested(field uint64, m proto.Message) {
	since := e.Len
	e.message(m)
	e.Wrap(field, since)
}

func repeated[M proto.Message](e *encoder, field uint64, all []M) {
	for i := len(all) - 1; i >= 0; i-- {
		e.nested(field, all[i])
	}
}

func (e *encoder) header(h *pb.ResponseHeader) {
	if h != nil {
		e.nested(1, h)
	}
}

func (e *encoder) event(kind mvccpb.Event_EventType, kv, previous *mvccpb.KeyValue) {
	if previous != nil {
		e.nested(3, previous)
	}
	e.nested(2, kv)
	e.Int(1, int64(kind))
	e.Wrap(11, 0)
}

func (e *encoder) message(m proto.Message) {
	state := m.ProtoReflect()
	if !state.IsValid() { // a nil pointer is an empty message
		return
	}
	e.Raw(state.GetUnknown())
	if !e.response(m) {
		e.request(m)
	}
}

// response writes the known fields of a response or a part of one, and reports whether m is that.
func (e *encoder) response(m proto.Message) bool {
	switch m := m.(type) {
	case *mvccpb.KeyValue:
		e.Int(6, m.Lease)
		e.Bytes(5, m.Value)
		e.Int(4, m.Version)
		e.Int(3, m.ModRevision)
		e.Int(2, m.CreateRevision)
		e.Bytes(1, m.Key)
	case *pb.ResponseHeader:
		e.Int(4, int64(m.RaftTerm))
		e.Int(3, m.Revision)
		e.Int(2, int64(m.MemberId))
		e.Int(1, int64(m.ClusterId))
	case *pb.PutResponse:
		if m.PrevKv != nil {
			e.nested(2, m.PrevKv)
		}
		e.header(m.Header)
	case *pb.RangeResponse:
		e.Int(4, m.Count)
		e.Bool(3, m.More)
		repeated(e, 2, m.Kvs)
		e.header(m.Header)
	case *pb.DeleteRangeResponse:
		repeated(e, 3, m.PrevKvs)
		e.Int(2, m.Deleted)
		e.header(m.Header)
	case *pb.TxnResponse:
		repeated(e, 3, m.Responses)
		e.Bool(2, m.Succeeded)
		e.header(m.Header)
	case *pb.ResponseOp:
		switch op := m.Response.(type) {
		case *pb.ResponseOp_ResponseRange:
			e.nested(1, op.ResponseRange)
		case *pb.ResponseOp_ResponsePut:
			e.nested(2, op.ResponsePut)
		case *pb.ResponseOp_ResponseDeleteRange:
			e.nested(3, op.ResponseDeleteRange)
		case *pb.ResponseOp_ResponseTxn:
			e.nested(4, op.ResponseTxn)
		}
	default:
		return false
	}
	return true
}

// request writes the known fields of a request or a part of one.
func (e *encoder) request(m proto.Message) {
	switch m := m.(type) {
	case *pb.PutRequest:
		e.Bool(6, m.IgnoreLease)
		e.Bool(5, m.IgnoreValue)
		e.Bool(4, m.PrevKv)
		e.Int(3, m.Lease)
		e.Bytes(2, m.Value)
		e.Bytes(1, m.Key)
	case *pb.RangeRequest:
		e.Int(13, m.MaxCreateRevision)
		e.Int(12, m.MinCreateRevision)
		e.Int(11, m.MaxModRevision)
		e.Int(10, m.MinModRevision)
		e.Bool(9, m.CountOnly)
		e.Bool(8, m.KeysOnly)
		e.Bool(7, m.Serializable)
		e.Int(6, int64(m.SortTarget))
		e.Int(5, int64(m.SortOrder))
		e.Int(4, m.Revision)
		e.Int(3, m.Limit)
		e.Bytes(2, m.RangeEnd)
		e.Bytes(1, m.Key)
	case *pb.DeleteRangeRequest:
		e.Bool(3, m.PrevKv)
		e.Bytes(2, m.RangeEnd)
		e.Bytes(1, m.Key)
	case *pb.TxnRequest:
		repeated(e, 3, m.Failure)
		repeated(e, 2, m.Success)
		repeated(e, 1, m.Compare)
	case *pb.Compare:
		e.compare(m)
	case *pb.RequestOp:
		switch op := m.Request.(type) {
		case *pb.RequestOp_RequestRange:
			e.nested(1, op.RequestRange)
		case *pb.RequestOp_RequestPut:
			e.nested(2, op.RequestPut)
		case *pb.RequestOp_RequestDeleteRange:
			e.nested(3, op.RequestDeleteRange)
		case *pb.RequestOp_RequestTxn:
			e.nested(4, op.RequestTxn)
		}
	}
}

func (e *encoder) compare(c *pb.Compare) {
	switch t := c.TargetUnion.(type) {
	case *pb.Compare_Version:
		e.Present(4, t.Version)
	case *pb.Compare_CreateRevision:
		e.Present(5, t.CreateRevision)
	case *pb.Compare_ModRevision:
		e.Present(6, t.ModRevision)
	case *pb.Compare_Value:
		e.Raw(t.Value)
		e.Wrap(7, e.Len-len(t.Value))
	case *pb.Compare_Lease:
		e.Present(8, t.Lease)
	}
	e.Bytes(64, c.RangeEnd)
	e.Bytes(3, c.Key)
	e.Int(2, int64(c.Target))
	e.Int(1, int64(c.Result))
}
