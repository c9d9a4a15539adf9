package proxy

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/process/invariants"
	"github.com/hawser-kv/hawser/proxy/router"
)

const (
	// rangeChunkBytes is the size of the buffers for everything but large values.
	rangeChunkBytes = 32 << 10

	kvsField   = 2 // of RangeResponse
	valueField = 5 // of KeyValue
	leaseField = 6
)

// rangeEncoder encodes a list without a second copy of its large values, which would cost about as
// much time and memory as reading them.
type rangeEncoder struct {
	out mem.BufferSlice
	// chunk has what follows out.
	chunk []byte
}

// encodeRange returns what proto.Marshal would. Its last buffer goes to pool once it is written.
func encodeRange(resp *pb.RangeResponse, pool mem.BufferPool) (mem.BufferSlice, *[]byte, error) {
	var e rangeEncoder
	if err := e.message(&pb.RangeResponse{Header: resp.Header}); err != nil {
		return nil, nil, err
	}
	for _, kv := range resp.Kvs {
		e.row(kv)
	}
	if err := e.message(&pb.RangeResponse{More: resp.More, Count: resp.Count}); err != nil {
		return nil, nil, err
	}
	if invariants.Enabled {
		e.verify(resp)
	}
	// gRPC returns only large buffers to their pool.
	last := append(make([]byte, 0, rangeChunkBytes), e.chunk...)
	return append(e.out, mem.NewBuffer(&last, pool)), &last, nil
}

func (e *rangeEncoder) message(m proto.Message) (err error) {
	e.chunk, err = proto.MarshalOptions{}.MarshalAppend(e.chunk, m)
	return err
}

func (e *rangeEncoder) row(kv *mvccpb.KeyValue) {
	size, shared := proto.Size(kv), len(kv.Value) >= router.SharedValueBytes
	need := size + 2*protowire.SizeVarint(uint64(size))
	if shared {
		need -= len(kv.Value)
	}
	if cap(e.chunk)-len(e.chunk) < need {
		e.flush()
		e.chunk = make([]byte, 0, max(need, rangeChunkBytes))
	}
	e.length(kvsField, size)
	e.bytes(1, kv.Key)
	e.number(2, kv.CreateRevision)
	e.number(3, kv.ModRevision)
	e.number(4, kv.Version)
	if shared {
		e.length(valueField, len(kv.Value))
		e.flush()
		e.out = append(e.out, mem.SliceBuffer(kv.Value))
	} else {
		e.bytes(valueField, kv.Value)
	}
	e.number(leaseField, kv.Lease)
	e.chunk = append(e.chunk, kv.ProtoReflect().GetUnknown()...)
}

func (e *rangeEncoder) flush() {
	if n := len(e.chunk); n > 0 {
		e.out, e.chunk = append(e.out, mem.SliceBuffer(e.chunk[:n:n])), e.chunk[n:]
	}
}

func (e *rangeEncoder) length(field protowire.Number, n int) {
	e.chunk = protowire.AppendVarint(protowire.AppendTag(e.chunk, field, protowire.BytesType), uint64(n))
}

func (e *rangeEncoder) bytes(field protowire.Number, b []byte) {
	if len(b) > 0 {
		e.length(field, len(b))
		e.chunk = append(e.chunk, b...)
	}
}

func (e *rangeEncoder) number(field protowire.Number, n int64) {
	if n != 0 {
		e.chunk = protowire.AppendVarint(protowire.AppendTag(e.chunk, field, protowire.VarintType), uint64(n))
	}
}
