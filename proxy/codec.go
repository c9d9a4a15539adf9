package proxy

import (
	"net"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/wire"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/spill"
)

// countingCodec is a protobuf codec with etcd's byte counters. What a large response holds (router.Responses) is
// released when gRPC has written its last byte. It does not use gRPC's codec, which an embedding program may have replaced.
type countingCodec struct {
	sent, received prometheus.Counter
	responses      *router.Responses
}

func newCountingCodec(m *Metrics, responses *router.Responses) encoding.CodecV2 {
	return &countingCodec{sent: m.sentBytes, received: m.receivedBytes, responses: responses}
}

// uncountedCodec is the codec for calls that are no client's.
func uncountedCodec(responses *router.Responses) encoding.CodecV2 {
	none := prometheus.NewCounter(prometheus.CounterOpts{Name: "none"}) // registered nowhere
	return &countingCodec{sent: none, received: none, responses: responses}
}

func (*countingCodec) Name() string { return "proto" }

func (c *countingCodec) Marshal(v any) (mem.BufferSlice, error) {
	b, err := c.marshal(v)
	c.sent.Add(float64(b.Len()))
	return b, err
}

func (c *countingCodec) marshal(v any) (mem.BufferSlice, error) {
	if p, ok := v.(*packedResponse); ok {
		return p.buffers(), nil
	}
	var key any = v
	if chunk, ok := v.(*pb.RangeStreamResponse); ok {
		key = chunk.RangeResponse
	}
	share := c.responses.Attached(key)
	if share == nil {
		return marshalUnattached(v.(proto.Message))
	}
	file := share.File()
	if file == nil && spill.Bytes(v) > 0 { // The end of its connection has released the share.
		return nil, net.ErrClosed
	}
	buffers, err := spill.Encode(v.(proto.Message), file, share.Release) // what is attached is a response
	if err != nil {
		share.Release()
	}
	return buffers, err
}

// marshalUnattached encodes a message whose memory is not counted.
func marshalUnattached(m proto.Message) (_ mem.BufferSlice, err error) {
	if b, ok := wire.MarshalRepeated(m); ok {
		return mem.BufferSlice{mem.SliceBuffer(b)}, nil
	}
	size, sized := proto.Size(m), proto.MarshalOptions{UseCachedSize: true}
	if !mem.IsBelowBufferPoolingThreshold(size) {
		pool := mem.DefaultBufferPool()
		data := pool.Get(size)
		*data, err = sized.MarshalAppend((*data)[:0], m)
		return mem.BufferSlice{mem.NewBuffer(data, pool)}, err
	}
	out := new(struct { // one allocation for the response to a write
		list [1]mem.Buffer
		data mem.SliceBuffer
		room [56]byte
	})
	out.list[0] = &out.data
	out.data, err = sized.MarshalAppend(out.room[:0], m)
	return out.list[:], err
}

// Unmarshal counts and decodes a request. The request keeps no reference to data.
func (c *countingCodec) Unmarshal(data mem.BufferSlice, v any) error {
	c.received.Add(float64(data.Len()))
	buf := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buf.Free()
	return wire.Unmarshal(buf.ReadOnlyData(), v.(proto.Message))
}
