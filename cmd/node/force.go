package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

const (
	// peerWaitTimeouts is for how many election timeouts --force-new-cluster looks for a majority.
	peerWaitTimeouts = 3
	// maxDroppedChanges is how many stored changes --force-new-cluster drops without asking. It
	// allows for the writes that were in flight when the cluster failed.
	maxDroppedChanges = 1000
	// rearmAdvice ends the warning about an ignored --force-new-cluster.
	rearmAdvice = "remove the flag; to use it again, delete the marker file or start once without the flag"
)

// forceNewCluster carries out --force-new-cluster before the node opens its data.
//
// The flag may be left in a manifest, and must not split the cluster then. So it acts once: a node
// that has started with it ignores it until it has been started without it.
func (n *Node) forceNewCluster(ctx context.Context) error {
	dir := n.cfg.DataDir
	if err := engine.FinishReplace(vfs.Default, dir); err != nil {
		return err
	}
	marker := n.forcedMarker()
	_, err := os.Stat(marker)
	switch used := err == nil; {
	case !n.cfg.ForceNewCluster && used:
		return os.Remove(marker)
	case !n.cfg.ForceNewCluster, !engine.HasData(vfs.Default, dir):
		return nil
	case used:
		n.log.Warn("ignoring --force-new-cluster because it has been used on this data directory; "+rearmAdvice, zap.String("marker", marker))
		return nil
	}
	stopped, err := engine.OpenStopped(vfs.Default, dir)
	if err != nil {
		return err
	}
	if err = errors.Join(n.leaveOthers(ctx, stopped), stopped.Close()); err != nil {
		return fmt.Errorf("--force-new-cluster: %w", err)
	}
	return nil
}

func (n *Node) forcedMarker() string { return filepath.Join(n.cfg.DataDir, engine.ForcedFile) }

// disarmForce records a start with --force-new-cluster, whether or not the flag had an effect.
// Otherwise members that restart together would each find no majority and force a cluster.
func (n *Node) disarmForce() {
	if !n.cfg.ForceNewCluster {
		return
	}
	if err := createDurably(n.forcedMarker()); err != nil {
		n.log.Warn("failed to record that --force-new-cluster was used; remove the flag before the next start", zap.Error(err))
	}
}

func createDurably(path string) error {
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// leaveOthers makes the data that of a cluster of this node alone, unless its cluster is alive.
func (n *Node) leaveOthers(ctx context.Context, stopped *engine.Stopped) error {
	members, err := storedMembers(stopped)
	if err != nil {
		return err
	}
	if len(members.Nodes) <= 1 {
		return nil
	}
	if alive, err := n.hasQuorum(ctx, stopped.Identity, members); alive || err != nil {
		if alive {
			n.log.Warn("ignoring --force-new-cluster because a majority of the members is running; "+rearmAdvice,
				zap.String("marker", n.forcedMarker()))
		}
		return err
	}
	plan, err := recovery.NewPlan(ctx, []recovery.Survivor{survivorOf(stopped)}, recovery.Options{})
	if err != nil {
		return err
	}
	state, err := plan.State(ctx)
	if err == nil {
		err = plan.CheckDropped(maxDroppedChanges)
	}
	if err != nil {
		return fmt.Errorf("%w; the data is unchanged", err)
	}
	n.log.Warn("building a new cluster from this member's data; writes that only other members have are lost",
		zap.Int64("last-kept-revision", plan.Revision), zap.Int64("proven-revision", plan.Proven), zap.Int64("newest-revision", plan.Newest),
		zap.Int64("dropped-changes", plan.Dropped), zap.Int64("keys", plan.Keys), zap.Strings("warnings", plan.Warnings))
	job := restoreJob{state: &state, nodeID: stopped.Identity.NodeID}
	job.cfg.BumpRevision = recovery.DefaultBump
	var restored Restored
	kept, err := stopped.Replace(func(dir string) (err error) {
		restored, err = job.build(ctx, dir)
		return err
	})
	if err != nil {
		return err
	}
	n.forced = true
	n.log.Warn("forced a new cluster; remove --force-new-cluster, and delete the old data once you no longer need it",
		zap.Stringer("cluster-id", placementpb.NodeID(restored.ClusterID)), zap.Int64("revision", restored.Revision), zap.String("old-data", kept))
	return nil
}

// storedMembers returns the newest member list in a stopped node's data.
func storedMembers(s *engine.Stopped) (*placementpb.NodeList, error) {
	f, _, err := readFounding(s.DB, s.Identity.NodeID)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.Dir(), err)
	}
	state, err := meta.Load(s.DB)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.Dir(), err)
	}
	if list := state.Members(); len(list.Nodes) > 0 && list.Generation() >= f.list().Generation() {
		return list, nil
	}
	return f.list(), nil
}

// hasQuorum reports whether this node and the peers that answer are a majority of the voters. It
// waits for peers that are starting at the same time.
func (n *Node) hasQuorum(ctx context.Context, self engine.Identity, members *placementpb.NodeList) (bool, error) {
	var err error
	if n.peerTLS, err = n.certificates("peer", n.cfg.PeerTLS, n.cfg.PeerAutoTLS, n.cfg.ListenPeerURLs); err != nil {
		return false, err
	}
	n.log.Info("checking whether the other members are running", zap.Int("members", len(members.Nodes)))
	limited, cancel := context.WithTimeout(ctx, peerWaitTimeouts*n.cfg.ElectionTimeout)
	defer cancel()
	running := []uint64{self.NodeID}
	for !isMajority(members, running) {
		answers := make([]*placementpb.DiscoverResponse, len(members.Nodes))
		var asking sync.WaitGroup
		for i, m := range members.Nodes {
			if slices.Contains(running, m.NodeId) {
				continue
			}
			asking.Go(func() {
				var err error
				if answers[i], err = n.askPeer(limited, m.PeerUrls); status.Code(err) == codes.Unimplemented {
					answers[i] = &placementpb.DiscoverResponse{ClusterId: self.ClusterID} // An earlier release.
				}
			})
		}
		asking.Wait()
		for i, m := range members.Nodes {
			if a := answers[i]; a.GetClusterId() == self.ClusterID {
				if running = append(running, m.NodeId); a.Members.Generation() > members.Generation() {
					members = a.Members
				}
			}
		}
		select {
		case <-limited.Done():
			return isMajority(members, running), ctx.Err()
		case <-time.After(n.cfg.HeartbeatInterval):
		}
	}
	return true, nil
}

// isMajority reports whether the nodes are a majority of the voting members. One node alone never
// is: its learners would keep it from being the cluster of one that the flag asks for.
func isMajority(members *placementpb.NodeList, nodes []uint64) bool {
	voters, present := 0, 0
	for _, m := range members.Nodes {
		if !m.Role.IsLearner() {
			if voters++; slices.Contains(nodes, m.NodeId) {
				present++
			}
		}
	}
	return len(nodes) > 1 && 2*present > voters
}
