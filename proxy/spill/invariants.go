package spill

import (
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// verifiedBytes is the size of the largest response that is checked, which takes memory for two copies.
const verifiedBytes = 4 << 20

// verifyEncoding checks that protobuf decodes the buffers as the response with its rows in memory. It reads the
// file by itself, so that the buffers stay as they are, and does nothing if that fails.
func verifyEncoding(buffers mem.BufferSlice, response proto.Message, file io.ReaderAt) {
	if buffers.Len() > verifiedBytes {
		return
	}
	want, x := proto.Clone(response), expander{file: file}
	x.message(want)
	if x.failed {
		return
	}
	var encoded []byte
	for _, buffer := range buffers {
		b, inFile := buffer.(*block)
		if !inFile {
			encoded = append(encoded, buffer.ReadOnlyData()...)
			continue
		}
		data := make([]byte, b.length)
		if n, _ := file.ReadAt(data, b.offset); n < b.length {
			return
		}
		encoded = append(encoded, data...)
	}
	got := response.ProtoReflect().New().Interface()
	if err := proto.Unmarshal(encoded, got); err != nil || !proto.Equal(got, want) {
		invariants.Failf("spill: {%.500v} is sent as {%.500v} (error %v)", want, got, err)
	}
}

// expander replaces placeholders with their rows.
type expander struct {
	file   io.ReaderAt
	failed bool
}

func (x *expander) message(message proto.Message) {
	if message == nil || !message.ProtoReflect().IsValid() {
		return
	}
	switch m := message.(type) {
	case *pb.RangeResponse:
		m.Kvs = x.rows(m.Kvs...)
	case *pb.DeleteRangeResponse:
		m.PrevKvs = x.rows(m.PrevKvs...)
	case *pb.PutResponse:
		m.PrevKv = x.rows(m.PrevKv)[0]
	case *pb.TxnResponse:
		for _, op := range m.Responses {
			_, result := resultOf(op)
			x.message(result)
		}
	}
}

func (x *expander) rows(list ...*mvccpb.KeyValue) (rows []*mvccpb.KeyValue) {
	for kv, err := range Rows(x.file, list...) {
		x.failed = x.failed || err != nil
		rows = append(rows, kv)
	}
	return rows
}
