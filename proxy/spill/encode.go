package spill

import (
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/proto/fields"
)

// SharedValueBytes is the size from which a value is sent from where it was read.
const SharedValueBytes = 1 << 10

// The fields of etcd's messages.
const (
	kvsField     = 2 // of RangeResponse
	prevKvField  = 2 // of PutResponse
	prevKvsField = 3 // of DeleteRangeResponse
	resultsField = 3 // of TxnResponse
	valueField   = 5 // of KeyValue
	leaseField   = 6
)

// Encode returns the protobuf encoding of a large response, without a second copy of its large values, which
// would cost about as much time and memory as reading them. A response with placeholders must have a header, and
// its buffers read the file as they are sent. release is called, perhaps repeatedly, once they are freed or collected.
func Encode(response proto.Message, file io.ReaderAt, release func()) (mem.BufferSlice, error) {
	e := encoder{source: &source{file: file}}
	if e.message(response); e.err != nil {
		return nil, e.err
	}
	if e.flush(); Bytes(response) > 0 {
		// Fields may come in any order. The header, which is the first, becomes the trailer.
		e.out = append(e.out[1:], e.out[0])
	}
	if invariants.Enabled {
		verifyEncoding(e.out, response, file)
	}
	return e.source.withTrailer(e.out, release), nil
}

// Buffers is Encode for a message that consists of a whole file and further fields, of which there must be some.
func Buffers(file io.ReaderAt, size int64, fields []byte, release func()) mem.BufferSlice {
	s := &source{file: file}
	return s.withTrailer(append(s.blocks(run{bytes: size}), mem.SliceBuffer(fields)), release)
}

// Releasing is Encode for a message that is encoded in memory.
func Releasing(message mem.BufferSlice, release func()) mem.BufferSlice {
	return new(source).withTrailer(message, release)
}

// encoder writes a response into buffers. Those that it allocates for rows have blockBytes.
type encoder struct {
	source *source
	out    mem.BufferSlice
	// chunk has what follows out.
	chunk []byte
	err   error
}

// message writes the fields in protobuf's order.
func (e *encoder) message(message proto.Message) {
	switch m := message.(type) {
	case *pb.RangeResponse:
		e.plain(&pb.RangeResponse{Header: m.GetHeader()})
		e.rows(kvsField, m.GetKvs()...)
		e.plain(&pb.RangeResponse{More: m.GetMore(), Count: m.GetCount()})
	case *pb.PutResponse:
		if e.plain(&pb.PutResponse{Header: m.GetHeader()}); m.GetPrevKv() != nil {
			e.rows(prevKvField, m.PrevKv)
		}
	case *pb.DeleteRangeResponse:
		e.plain(&pb.DeleteRangeResponse{Header: m.GetHeader(), Deleted: m.GetDeleted()})
		e.rows(prevKvsField, m.GetPrevKvs()...)
	case *pb.TxnResponse:
		e.plain(&pb.TxnResponse{Header: m.GetHeader(), Succeeded: m.GetSucceeded()})
		for _, op := range m.GetResponses() {
			e.nested(resultsField, op)
		}
	case *pb.ResponseOp:
		if field, result := resultOf(m); result != nil {
			e.nested(field, result)
		}
	default:
		e.plain(m)
		return
	}
	e.chunk = append(e.chunk, message.ProtoReflect().GetUnknown()...)
}

// resultOf returns the content of an operation's response and its field, or nil.
func resultOf(op *pb.ResponseOp) (protowire.Number, proto.Message) {
	switch r := op.GetResponse().(type) {
	case *pb.ResponseOp_ResponseRange:
		return 1, r.ResponseRange
	case *pb.ResponseOp_ResponsePut:
		return 2, r.ResponsePut
	case *pb.ResponseOp_ResponseDeleteRange:
		return 3, r.ResponseDeleteRange
	case *pb.ResponseOp_ResponseTxn:
		return 4, r.ResponseTxn
	}
	return 0, nil
}

// plain writes the fields of a message without placeholders, and ends their buffer.
func (e *encoder) plain(m proto.Message) {
	if e.err == nil {
		e.chunk, e.err = proto.MarshalOptions{}.MarshalAppend(e.chunk, m)
		e.flush()
	}
}

// nested writes a message as a field. Its length gets a buffer of its own, since it is known only afterwards.
func (e *encoder) nested(field protowire.Number, m proto.Message) {
	e.flush()
	at := len(e.out)
	e.out = append(e.out, nil)
	e.message(m)
	e.flush()
	e.out[at] = mem.SliceBuffer(fields.AppendLength(nil, field, e.out[at+1:].Len()))
}

func (e *encoder) rows(field protowire.Number, list ...*mvccpb.KeyValue) {
	for _, kv := range list {
		if IsPlaceholder(kv) {
			e.flush()
			e.out = append(e.out, e.source.blocks(runOf(kv))...)
		} else {
			e.row(field, kv)
		}
	}
}

// row writes a key-value as a field. A large value stays in its own buffer.
func (e *encoder) row(field protowire.Number, kv *mvccpb.KeyValue) {
	unknown := kv.ProtoReflect().GetUnknown()
	size := bytesSize(kv.Key) + bytesSize(kv.Value) + len(unknown)
	size += numberSize(kv.CreateRevision) + numberSize(kv.ModRevision) + numberSize(kv.Version) + numberSize(kv.Lease)
	shared := len(kv.Value) >= SharedValueBytes
	need := size + 2*protowire.SizeVarint(uint64(size))
	if shared {
		need -= len(kv.Value)
	}
	if cap(e.chunk)-len(e.chunk) < need {
		e.flush()
		e.chunk = make([]byte, 0, max(need, blockBytes))
	}
	e.chunk = fields.AppendLength(e.chunk, field, size)
	e.bytes(1, kv.Key)
	e.number(2, kv.CreateRevision)
	e.number(3, kv.ModRevision)
	e.number(4, kv.Version)
	if shared {
		e.chunk = fields.AppendLength(e.chunk, valueField, len(kv.Value))
		e.flush()
		e.out = append(e.out, mem.SliceBuffer(kv.Value))
	} else {
		e.bytes(valueField, kv.Value)
	}
	e.number(leaseField, kv.Lease)
	e.chunk = append(e.chunk, unknown...)
}

func (e *encoder) flush() {
	if n := len(e.chunk); n > 0 {
		e.out, e.chunk = append(e.out, mem.SliceBuffer(e.chunk[:n:n])), e.chunk[n:]
	}
}

func (e *encoder) bytes(field protowire.Number, b []byte) {
	if len(b) > 0 {
		e.chunk = fields.AppendLength(e.chunk, field, len(b))
		e.chunk = append(e.chunk, b...)
	}
}

func (e *encoder) number(field protowire.Number, n int64) {
	if n != 0 {
		e.chunk = protowire.AppendVarint(protowire.AppendTag(e.chunk, field, protowire.VarintType), uint64(n))
	}
}

// bytesSize and numberSize return what bytes and number write for a field below 16.
func bytesSize(b []byte) int {
	if len(b) == 0 {
		return 0
	}
	return 1 + protowire.SizeBytes(len(b))
}

func numberSize(n int64) int {
	if n == 0 {
		return 0
	}
	return 1 + protowire.SizeVarint(uint64(n))
}
