package node

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/range/engine"
)

// listenTimeouts is for how many election timeouts a single node listens for members before it bootstraps a cluster.
// A member dials each of its peers at least once per timeout.
const listenTimeouts = 2

// ruleOutMembers keeps a single node with --accept-joins from bootstrapping a second cluster after it has lost its disk.
// Its flags do not show who has joined it, but those members still dial it. If one does, this waits until ctx ends: a
// restart by a supervisor might fall into a moment at which they are down.
func (n *process) ruleOutMembers(ctx context.Context, cluster config.Cluster) error {
	c := &n.cfg
	bootstrapsAlone := len(cluster.Members) == 1 && c.InitialClusterState != config.ClusterExisting && !engine.HasData(c.FS, c.DataDir)
	if !c.AcceptJoins || !bootstrapsAlone {
		return nil
	}
	var dialledBy atomic.Uint64
	reason := func() string {
		if id := dialledBy.Load(); id != 0 {
			return fmt.Sprintf("this node has no data, but members of cluster %x still count it as one of them; "+
				"restart it with their peer URLs in --join, or stop them and restart it to bootstrap an empty cluster", id)
		}
		return "listening for members of an existing cluster"
	}
	l, err := openLobby(*c, reason)
	if err != nil {
		return err
	}
	defer l.close()
	if err := l.listenForPeers(); err != nil {
		return err
	}
	stop := l.servePeers(func(clusterID, _ uint64) { dialledBy.Store(clusterID) }, func(grpc.ServiceRegistrar) {})
	defer stop()
	for pause := listenTimeouts * c.ElectionTimeout; ; pause = time.Minute {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return ctx.Err()
		}
		if dialledBy.Load() == 0 {
			return nil
		}
		n.log.Warn("waiting to join or bootstrap a cluster", zap.String("reason", reason()))
	}
}
