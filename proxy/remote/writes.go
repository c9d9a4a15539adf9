package remote

import (
	"context"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// writeBytes is at least the size of a write in a batch.
func writeBytes(m *rangepb.WriteRequest) int {
	const overhead = 96
	return overhead + len(m.GetPut()) + len(m.GetTxn()) + len(m.GetDeleteRange()) + len(m.GetRange())
}

// writeConn is the batchConn of writes and delegated requests.
type writeConn struct{ stream rangepb.Ranges_WritesClient }

func dialWrites(ctx context.Context, conn grpc.ClientConnInterface) (batchConn[rangepb.WriteRequest, rangepb.WriteResponse], error) {
	stream, err := rangepb.NewRangesClient(conn).Writes(ctx)
	return writeConn{stream}, err
}

func (c writeConn) send(first uint64, batch []*rangepb.WriteRequest) error {
	numbered := make([]*rangepb.NumberedWrite, len(batch))
	for i, m := range batch {
		numbered[i] = &rangepb.NumberedWrite{Number: first + uint64(i), Write: m}
	}
	return c.stream.Send(&rangepb.WritesRequest{Writes: numbered})
}

func (c writeConn) receive(deliver func(numberedAnswer[rangepb.WriteResponse]) error) error {
	in, err := c.stream.Recv()
	for i := 0; err == nil && i < len(in.Answers); i++ {
		err = deliver(in.Answers[i])
	}
	return err
}
