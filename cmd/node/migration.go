package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/internal/migrate"
	"github.com/hawser-kv/hawser/internal/timing/waits"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

// This file keeps a node away from members that run an earlier release on data which it would
// migrate. A member of this release migrates before it answers, so only those others state an old version.

// refuseOlderPeers asks each other member, if the data directory needs a migration, and fails if
// an older one answers. It only reads the directory. A member that is down is left to the admission.
func (n *Node) refuseOlderPeers(ctx context.Context) error {
	c := &n.cfg
	// A directory that cannot be read is explained when it is opened.
	if stored, err := engine.StoredVersion(c.FS, c.DataDir); err != nil || !migrate.Needed(stored) || !engine.HasData(c.FS, c.DataDir) {
		return nil
	}
	stopped, err := engine.OpenStopped(c.FS, c.DataDir)
	if err != nil {
		return err
	}
	members, err := datadir.StoredMembers(stopped)
	if err = errors.Join(err, stopped.Close()); err != nil || len(members.Nodes) < 2 {
		return err
	}
	if n.peerTLS, err = n.certificates("peer", c.PeerTLS, c.PeerAutoTLS, c.ListenPeerURLs); err != nil {
		return err
	}
	n.log.Info("checking the other members' releases before migrating the data", zap.Int("members", len(members.Nodes)))
	var asking sync.WaitGroup
	older := make([]error, len(members.Nodes))
	for i, m := range members.Nodes {
		if m.NodeId == stopped.Identity.NodeID {
			continue
		}
		asking.Go(func() {
			peer := fmt.Sprintf("%s (%q)", placementpb.NodeID(m.NodeId), m.Name)
			switch found, err := n.askPeerPatiently(ctx, m.PeerUrls); {
			case status.Code(err) == codes.Unimplemented || found.GetClusterId() == stopped.Identity.ClusterID && migrate.Needed(found.StoredVersion):
				older[i] = membership.OlderPeerError{Peer: peer}
			case err != nil:
				n.log.Warn("a member does not answer, and is taken to be stopped", zap.String("member", peer), zap.Error(err))
			}
		})
	}
	asking.Wait()
	if err := cmp.Or(older...); err != nil {
		return fmt.Errorf("%w; the data directory is unchanged", err)
	}
	return ctx.Err()
}

// migrationAsks is how often a silent member is asked, an election timeout apart. The network or the names of a new
// container may not work at once, and a migration cannot be undone.
const migrationAsks = 4

// askPeerPatiently is askPeer, repeated while the member does not answer.
func (n *Node) askPeerPatiently(ctx context.Context, urls []string) (*placementpb.DiscoverResponse, error) {
	for asks := 1; ; asks++ {
		found, err := n.askPeer(ctx, urls)
		if err == nil || status.Code(err) == codes.Unimplemented || asks == migrationAsks || !waits.Sleep(ctx, n.cfg.ElectionTimeout) {
			return found, err
		}
	}
}

// storedVersionAt asks a member for the cluster version of its data directory. Every release states
// that in Discover, except those of version 1, which lack the call, and those of version 2, which count as 1.
func storedVersionAt(ctx context.Context, conn grpc.ClientConnInterface) (uint32, error) {
	found, err := placementpb.NewNodesClient(conn).Discover(ctx, &placementpb.DiscoverRequest{MaxVersion: uint32(placementpb.MaxVersion)})
	if err != nil && status.Code(err) != codes.Unimplemented {
		return 0, err
	}
	return max(found.GetStoredVersion(), 1), nil
}

// warnOfUnmigratedSequencer implements client.Config.Unmigrated.
func (f *Frontend) warnOfUnmigratedSequencer(version placementpb.Version) {
	f.log.Warn("waiting for the cluster version to rise, because the sequencer runs an earlier release; "+
		"unless the cluster is new, stop all members and start each with this release",
		zap.Uint32("version", uint32(version)), zap.Uint32("needed", uint32(placementpb.MinVersion)))
}
