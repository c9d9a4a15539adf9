package proxy

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/internal/background"
)

// requiresLeader reports whether the client wants an error while there is no leader.
func requiresLeader(ctx context.Context) bool {
	vs := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(vs) > 0 && vs[0] == rpctypes.MetadataHasLeader
}

// noLeaderTimeouts is the number of election timeouts without a leader after
// which streams that require one are cancelled; ending them costs clients more
// than refusing new ones (etcd/X1).
const noLeaderTimeouts = 3

// watchLeader looks at the leader once in an election timeout: it counts changes, and cancels
// streams that require a leader when none is known for noLeaderTimeouts ticks.
// It returns when ctx ends.
func (c *calls) watchLeader(ctx context.Context) {
	missing := 0
	var leader, term uint64
	for background.Sleep(ctx, c.Grid.Align(c.ElectionTimeout)) {
		if l, t := c.Meta.Leader(), c.Meta.Term(); l != 0 {
			if l != leader || t != term {
				leader, term = l, t
				c.Metrics.leaderChanges.Inc()
			}
			missing = 0
			continue
		}
		missing++
		if missing < noLeaderTimeouts {
			continue
		}
		c.Guard.EndStreams(requiresLeader, rpctypes.ErrGRPCNoLeader)
	}
}
