package proxy

import (
	"hash/crc32"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/process/invariants"
)

// verify compares the encoding of a list with protobuf's. It goes row by row, because a second copy
// of the list may not fit in memory.
func (e *rangeEncoder) verify(resp *pb.RangeResponse) {
	var got, want uint32
	for _, b := range e.out {
		got = crc32.Update(got, crc32.IEEETable, b.ReadOnlyData())
	}
	got = crc32.Update(got, crc32.IEEETable, e.chunk)
	var encoded []byte
	add := func(part *pb.RangeResponse) {
		encoded, _ = proto.MarshalOptions{}.MarshalAppend(encoded[:0], part) // an error shows as a difference
		want = crc32.Update(want, crc32.IEEETable, encoded)
	}
	add(&pb.RangeResponse{Header: resp.Header})
	for i := range resp.Kvs {
		add(&pb.RangeResponse{Kvs: resp.Kvs[i : i+1]})
	}
	add(&pb.RangeResponse{More: resp.More, Count: resp.Count})
	if got != want {
		invariants.Failf("list of %d rows at %d is encoded with checksum %08x; protobuf gives %08x", len(resp.Kvs), resp.Header.GetRevision(), got, want)
	}
}
