package isolation

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// raw is the call option of rawCodec.
var raw = grpc.ForceCodecV2(rawCodec{})

// rawCodec keeps the neighbours cheap, because they share the machine with the servers. It sends
// a mem.BufferSlice as it is, and decodes at most the header of a response.
type rawCodec struct{}

// reply receives a response. header is decoded if it is not nil.
type reply struct {
	bytes  int
	header *pb.ResponseHeader
}

func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	if encoded, ok := v.(mem.BufferSlice); ok {
		return encoded, nil
	}
	b, err := proto.Marshal(v.(proto.Message))
	return mem.BufferSlice{mem.SliceBuffer(b)}, err
}

func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error {
	r := v.(*reply)
	if r.bytes = data.Len(); r.header == nil {
		return nil
	}
	whole := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer whole.Free()
	for b := whole.ReadOnlyData(); len(b) > 0; {
		number, _, n := protowire.ConsumeField(b)
		if n < 0 {
			return protowire.ParseError(n)
		}
		if number == 1 {
			header, _ := protowire.ConsumeBytes(b[1:n])
			return proto.Unmarshal(header, r.header)
		}
		b = b[n:]
	}
	return errors.New("the response has no header")
}

// callTimeout ends an attempt that the server does not answer.
const callTimeout = 30 * time.Second

// call repeats a request until it succeeds, and reports false if ctx ends first.
func call(ctx context.Context, t *harness.Tally, conn *grpc.ClientConn, method string, request any, into *reply) bool {
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, callTimeout)
		err := conn.Invoke(attempt, method, request, into, raw)
		cancel()
		if err == nil {
			return true
		}
		t.Fail(ctx, err)
	}
	return false
}

// batch is an encoded transaction of puts without its values.
type batch struct {
	// heads has the bytes that precede each value.
	heads      []mem.Buffer
	valueBytes int
}

func newBatch(keys [][]byte, valueBytes int) batch {
	const txnSuccess, opPut, putKey, putValue = 2, 2, 1, 2
	// open starts a field that consists of head and a value.
	open := func(number protowire.Number, head []byte) []byte {
		return append(protowire.AppendVarint(protowire.AppendTag(nil, number, protowire.BytesType), uint64(len(head)+valueBytes)), head...)
	}
	b := batch{valueBytes: valueBytes}
	for _, key := range keys {
		put := append(protowire.AppendBytes(protowire.AppendTag(nil, putKey, protowire.BytesType), key), open(putValue, nil)...)
		b.heads = append(b.heads, mem.SliceBuffer(open(txnSuccess, open(opPut, put))))
	}
	return b
}

// request returns the transaction with new values, which it does not copy.
func (b batch) request() mem.BufferSlice {
	parts := make(mem.BufferSlice, 0, 2*len(b.heads))
	for _, head := range b.heads {
		parts = append(parts, head, mem.SliceBuffer(harness.Value(b.valueBytes)))
	}
	return parts
}
