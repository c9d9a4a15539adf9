package node

import (
	"context"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/check"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/integrity"
)

// wireIntegrity connects the monitor.
func wireIntegrity(c *Core) {
	c.Integrity.Connect(integrity.Config{
		ClusterID: c.ClusterID, ElectionTimeout: c.cfg.electionTimeout(), HasCut: c.Version.Known,
		Store: c.MVCC, Ranges: c.Ranges, Compactor: c.Compactor, Routes: c.Keyspace.Ranges,
		CompleteFor: c.Frontier.CompleteFor,
		FeedLost:    c.Keyspace.Feeds.Lost, EndWatchers: c.Watch.Damaged, Alarms: c.Alarms,
		Query: checkClientOf(c.Frontend).Query, CPUQuota: c.cfg.cpuQuota, UseIndex: c.history.useIndex,
		Yield: c.Keyspace.Admission.Yield,
		Directory: func() integrity.Directory {
			if dir := c.Router.Directory(); dir != nil {
				return dir
			}
			return nil
		},
	})
}

// wireEraser connects the eraser of removed replicas.
func wireEraser(c *Core) {
	c.Ranges.Eraser.Connect(host.EraserConfig{
		Directory: func() host.Directory {
			if dir := c.Router.Directory(); dir != nil {
				return dir
			}
			return nil
		},
		Confirm: c.probe,
		HasData: func(node uint64, d *rangepb.RangeDescriptor, done func(bool)) {
			c.Keyspace.Ranges.HasData(node, d.RangeId, done)
		},
		Nudge: c.Keyspace.Ranges.Nudge, Withdraw: c.Keyspace.Feeds.Withdraw,
		Erased: func(id uint64, wasCorrupt bool) {
			c.peers.Forget(id)
			if wasCorrupt {
				c.Integrity.Erased()
				// A blocked deletion may have gone with it.
				c.Watch.HistoryGrew()
				c.Remote.HistoryGrew()
			}
			c.Compactor.Kick()
		},
		Leaving: func() bool {
			return c.Members.WasRemoved() || c.Members.List().Get(c.NodeID).GetRole().Leaving()
		},
		Busy: func() bool { return c.cfg.pacer.CycleLength() > 0 },
	})
}

// checkClientOf returns the way to the replicas of all nodes.
func checkClientOf(f *Frontend) *check.Checker {
	return &check.Checker{
		ClusterID: f.ClusterID, NodeID: f.NodeID, Local: f.local.hasher, Call: f.Keyspace.Ranges.Call, Alarms: f.Alarms, Logger: f.log,
		Floors: f.floorsByKey,
		Range:  func(key []byte) *rangepb.RangeDescriptor { return f.Router.Directory().Lookup(key) },
		Ask: func(t *background.Task, timeout time.Duration, ranges []*placementpb.RangeEpoch) (*placementpb.QueryAnswer, error) {
			return client.WhileNotServing(t, timeout, func(done func(*placementpb.QueryAnswer, error)) func() {
				return f.Client.Query(placementpb.Unchecked, ranges, done)
			})
		},
	}
}

// Checker implements proxy.Cluster.
func (p placementAdmin) Checker() *check.Checker { return checkClientOf(p.Frontend) }

// HashReplica implements placementpb.NodesServer.
func (s peerServer) HashReplica(ctx context.Context, r *placementpb.HashReplicaRequest) (resp *placementpb.HashReplicaResponse, err error) {
	background.Run(ctx, func(t *background.Task) { resp, err = s.core.Integrity.Hasher.Hash(t, r) })
	return resp, err
}

// MarkCorrupt implements placementpb.NodesServer.
func (s peerServer) MarkCorrupt(_ context.Context, r *placementpb.MarkCorruptRequest) (*placementpb.MarkCorruptResponse, error) {
	return &placementpb.MarkCorruptResponse{}, s.core.Integrity.Hasher.MarkCorrupt(r)
}

// CompactionHash implements placementpb.NodesServer.
func (s peerServer) CompactionHash(ctx context.Context, r *placementpb.CompactionHashRequest) (*placementpb.CompactionHashResponse, error) {
	return s.core.Integrity.Compactions.ServeHash(ctx, r)
}

func (s compacting) Requested(rev int64) { s.c.MVCC.CompactionHashes.Observe(rev) }

func (s compacting) Prepare(rev int64) (more bool) {
	return s.c.MVCC.CompactionHashes.Step(rev, func() bool {
		// With tenants the cluster compacts every few seconds, and each hash reads the keys of all (R15).
		if s.c.tenants().Len() > 0 {
			return false
		}
		// The work grows with the size before compression, which only the statistics know.
		return s.c.Integrity.Compactions.CanHash() && s.c.Statistics.Compression().Bytes <= mvcc.MaxCompactionHashBytes
	}, s.c.newSorter)
}

// CompactionHash returns the hash taken before the compaction at rev, or nil. A node that lacks
// ranges cannot take such hashes and asks the others, so that all members give the same answer.
func (c *Core) CompactionHash(ctx context.Context, rev, compacted int64) (*mvcc.CompactionHash, error) {
	if rev > 0 && !c.Integrity.Compactions.CanHash() {
		return checkClientOf(c.Frontend).CompactionHash(ctx, c.Members.Known(), rev, compacted), nil
	}
	return c.Integrity.Compactions.Hash(ctx, rev, compacted)
}

// Damaged implements proxy.Storage.
func (c *Core) Damaged() (ranges []uint64, outside bool) { return c.Integrity.Damaged() }

// WaitCompacted implements proxy.Storage.
func (c *Core) WaitCompacted(ctx context.Context, rev int64) error {
	return c.Integrity.Compactions.Wait(ctx, rev)
}
