package node

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/range/compactor"
)

// peerHashTimeout bounds the wait for other members' hashes of a compaction.
const peerHashTimeout = 5 * time.Second

var (
	_ compactor.Preparer     = compacting{}
	_ proxy.CompactionHasher = (*Core)(nil)
)

func (s compacting) Requested(rev int64) { s.c.MVCC.CompactionHashes.Observe(rev) }

func (s compacting) Prepare(rev int64) (more bool) {
	return s.c.MVCC.CompactionHashes.Step(rev, s.c.hasWholeKeyspace)
}

// hasWholeKeyspace reports whether this node has a usable replica of every range.
func (c *Core) hasWholeKeyspace() bool { return c.Ranges.Readers.Have([]rangepb.Span{{}}) }

// CompactionHash returns the hash taken before the compaction at rev, or nil. A node that lacks
// ranges cannot take such hashes and asks the others, so that all members give the same answer.
func (c *Core) CompactionHash(ctx context.Context, rev, compacted int64) (*mvcc.CompactionHash, error) {
	if rev > 0 && !c.hasWholeKeyspace() {
		return c.peerCompactionHash(ctx, rev, compacted), nil
	}
	return c.localCompactionHash(ctx, rev, compacted)
}

// localCompactionHash waits for a hash that is still to be taken.
func (c *Core) localCompactionHash(ctx context.Context, rev, compacted int64) (*mvcc.CompactionHash, error) {
	if compacted > 0 { // the cut that announces it may still be on its way
		c.MVCC.CompactionHashes.Observe(compacted)
	}
	h, pending := c.MVCC.CompactionHashes.Get(rev)
	if !pending {
		return h, nil
	}
	if err := c.WaitCompacted(ctx, rev); err != nil {
		return nil, err
	}
	h, _ = c.MVCC.CompactionHashes.Get(rev)
	return h, nil
}

// peerCompactionHash returns the first hash that another member has, or nil.
func (c *Core) peerCompactionHash(ctx context.Context, rev, compacted int64) *mvcc.CompactionHash {
	ctx, cancel := context.WithTimeout(ctx, peerHashTimeout)
	defer cancel()
	members := c.Members.Known()
	answers := make(chan *placementpb.CompactionHashResponse, len(members))
	request := &placementpb.CompactionHashRequest{ClusterId: c.ClusterID, Revision: rev, Compacted: compacted}
	asked := 0
	for _, m := range members {
		if m.NodeId == c.NodeID {
			continue
		}
		conn, err := c.Cluster.conn(m.NodeId)
		if err != nil {
			continue
		}
		asked++
		go func() {
			// A member that is down, runs an older release or has no hash gives nil.
			resp, _ := placementpb.NewNodesClient(conn).CompactionHash(ctx, request)
			answers <- resp
		}()
	}
	for range asked {
		if resp := <-answers; resp != nil {
			return &mvcc.CompactionHash{Hash: resp.Hash, Revision: rev, Previous: resp.Previous}
		}
	}
	return nil
}

// CompactionHash implements placementpb.NodesServer.
func (s nodesServer) CompactionHash(ctx context.Context, r *placementpb.CompactionHashRequest) (*placementpb.CompactionHashResponse, error) {
	if r.ClusterId != s.core.ClusterID {
		return nil, status.Errorf(codes.FailedPrecondition, "this node belongs to cluster %x, not %x", s.core.ClusterID, r.ClusterId)
	}
	h, err := s.core.localCompactionHash(ctx, r.Revision, r.Compacted)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if h == nil {
		return nil, status.Errorf(codes.NotFound, "no hash of a compaction at revision %d", r.Revision)
	}
	return &placementpb.CompactionHashResponse{Hash: h.Hash, Previous: h.Previous}, nil
}
