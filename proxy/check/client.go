package check

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// peerCallTimeout bounds the calls of a check that read no data.
	peerCallTimeout = 10 * time.Second
	// partTimeout allows for the paced scan of a part, as the scrub makes it. A node that stops
	// answering pings fails the call earlier.
	partTimeout = time.Hour
	// rangeTimeout allows for a range that has all data of a large node, and for a pass over its revision index.
	rangeTimeout = 7 * 24 * time.Hour
	// compactionHashTimeout bounds the wait for other members' hashes of a compaction.
	compactionHashTimeout = 5 * time.Second
	// rangeRetryPause is the first pause before a range is tried again. It doubles.
	rangeRetryPause = 50 * time.Millisecond
)

// Alarms changes the cluster's alarms. It retries until the timeout while no sequencer serves.
type Alarms interface {
	Request(t *background.Task, timeout time.Duration, action pb.AlarmRequest_AlarmAction, alarm *pb.AlarmMember) (raised []*pb.AlarmMember, changed bool, err error)
}

// Local serves the calls of a Checker for the replicas of this node.
type Local interface {
	Hash(*background.Task, *placementpb.HashReplicaRequest) (*placementpb.HashReplicaResponse, error)
	MarkCorrupt(*placementpb.MarkCorruptRequest) error
}

// Query asks the sequencer for R and the range's m (R5). A refusal is an answer.
func (c *Checker) Query(t *background.Task, d *rangepb.RangeDescriptor) (*placementpb.QueryAnswer, error) {
	return c.Ask(t, peerCallTimeout, []*placementpb.RangeEpoch{{RangeId: d.RangeId, Epoch: d.Epoch}})
}

// hashReplica returns a gRPC status error: DataLoss if the replica is corrupt, and Aborted if a
// request at a newer revision or descriptor may succeed.
func (c *Checker) hashReplica(t *background.Task, node uint64, r *placementpb.HashReplicaRequest) (*placementpb.HashReplicaResponse, error) {
	if r.ClusterId = c.ClusterID; node == c.NodeID {
		return c.Local.Hash(t, r)
	}
	resp, timeout := &placementpb.HashReplicaResponse{}, rangeTimeout
	if r.Verdict != placementpb.HashReplicaRequest_VERDICT_UNSPECIFIED {
		timeout = peerCallTimeout
	} else if r.Background {
		timeout = partTimeout
	}
	return resp, c.call(t, node, placementpb.Nodes_HashReplica_FullMethodName, r, resp, timeout)
}

// markCorrupt returns the status Aborted if the replica or its epoch has changed.
func (c *Checker) markCorrupt(t *background.Task, node uint64, r *placementpb.MarkCorruptRequest) error {
	if r.ClusterId = c.ClusterID; node == c.NodeID {
		return c.Local.MarkCorrupt(r)
	}
	return c.call(t, node, placementpb.Nodes_MarkCorrupt_FullMethodName, r, &placementpb.MarkCorruptResponse{}, peerCallTimeout)
}

func (c *Checker) call(t *background.Task, node uint64, method string, in, out proto.Message, timeout time.Duration) error {
	return background.AwaitErr(t, background.Forever, func(done func(error)) func() {
		return c.Call(node, method, in, out, timeout, done)
	})
}

// CompactionHash returns, on behalf of a request, the first hash that another member took before
// the compaction at rev, or nil.
func (c *Checker) CompactionHash(ctx context.Context, members []*placementpb.Node, rev, compacted int64) *mvcc.CompactionHash {
	answers := make(chan *mvcc.CompactionHash, len(members))
	request := &placementpb.CompactionHashRequest{ClusterId: c.ClusterID, Revision: rev, Compacted: compacted}
	asked := 0
	for _, m := range members {
		if m.NodeId == c.NodeID {
			continue
		}
		asked++
		resp := &placementpb.CompactionHashResponse{}
		cancel := c.Call(m.NodeId, placementpb.Nodes_CompactionHash_FullMethodName, request, resp, compactionHashTimeout, func(err error) {
			if err != nil { // It is down or has no hash.
				answers <- nil
				return
			}
			answers <- &mvcc.CompactionHash{Hash: resp.Hash, Revision: rev, Previous: resp.Previous}
		})
		defer cancel()
	}
	for range asked {
		select {
		case h := <-answers:
			if h != nil {
				return h
			}
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}
