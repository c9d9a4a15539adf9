package remote

import (
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// writeBytes is at least the size of a write in a batch.
func writeBytes(m *rangepb.WriteRequest) int {
	const overhead = 96
	return overhead + len(m.GetPut()) + len(m.GetTxn()) + len(m.GetDeleteRange()) + len(m.GetRange())
}

// packWrites is callStream.pack for writes and delegated requests.
func packWrites(first uint64, batch []*rangepb.WriteRequest) proto.Message {
	numbered := make([]*rangepb.NumberedWrite, len(batch))
	for i, m := range batch {
		numbered[i] = &rangepb.NumberedWrite{Number: first + uint64(i), Write: m}
	}
	return &rangepb.WritesRequest{Writes: numbered}
}
