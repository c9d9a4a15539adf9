package node

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/migrate"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

// This file keeps a node away from members that run an earlier release on data which it would
// migrate. A member of this release migrates before it answers, so only those others state an old version.

// refuseOlderPeers asks each other member, if the data directory needs a migration, and fails if
// an older one answers, or one whose cluster is too new. It only reads the directory. A member that is down is left
// to the admission.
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
	if err := n.loadPeerTLS(); err != nil {
		return err
	}
	n.log.Info("checking the other members' releases before migrating the data", zap.Int("members", len(members.Nodes)))
	others := slices.DeleteFunc(slices.Clone(members.Nodes), func(m *placementpb.Node) bool { return m.NodeId == stopped.Identity.NodeID })
	silent := func(a membership.Answer) bool { return a.Err != nil && !errors.Is(a.Err, membership.ErrOtherRelease) }
	incompatible := func(a membership.Answer) bool {
		return errors.Is(a.Err, membership.ErrOtherRelease) || a.GetClusterId() == stopped.Identity.ClusterID && migrate.Needed(a.ClusterVersion)
	}
	targets := membership.URLsOf(others)
	return search(ctx, targets, func(t *background.Task) error {
		answers := n.asker(discover, askRetries).Search(t, targets, c.ElectionTimeout,
			func(a membership.Answer) bool { return silent(a) && a.Asks < migrationAsks },
			func(answers []membership.Answer) bool { return slices.ContainsFunc(answers, incompatible) })
		name := func(i int) string {
			return fmt.Sprintf("%s (%q)", placementpb.NodeID(others[i].NodeId), others[i].Name)
		}
		if i := slices.IndexFunc(answers, incompatible); i >= 0 {
			if errors.Is(answers[i].Err, newerClusterError{}) {
				return fmt.Errorf("member %s: %w; the data directory is unchanged", name(i), answers[i].Err)
			}
			return fmt.Errorf("%w; the data directory is unchanged", membership.OlderPeerError{Peer: name(i)})
		}
		for i, a := range answers {
			if silent(a) {
				n.log.Warn("a member does not answer, and is taken to be stopped", zap.String("member", name(i)), zap.Error(a.Err))
			}
		}
		return ctx.Err()
	})
}

// migrationAsks is how often a silent member is asked, an election timeout apart. The network or the names of a new
// container may not work at once, and a migration cannot be undone.
const migrationAsks = 4

// storedVersionAt asks a member for the cluster version of its data directory. Every release states
// that in Discover, except those of version 1, which lack the call, and those of version 2, which count as 1.
func storedVersionAt(ctx context.Context, conn grpc.ClientConnInterface) (uint32, error) {
	found, err := discover(ctx, conn)
	if errors.Is(err, newerClusterError{}) || err != nil && !errors.Is(err, membership.ErrOtherRelease) {
		return 0, err
	}
	return max(found.GetClusterVersion(), 1), nil
}
