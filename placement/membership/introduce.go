package membership

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Carrier takes an introduction to the node that it names, and returns the answer. With wait it
// waits for a connection, and without it fails if the node refuses one.
type Carrier func(t *background.Task, r *placementpb.IntroduceRequest, wait bool, timeout time.Duration) (*placementpb.IntroduceResponse, error)

// Start introduces the node to the founders, until it needs no more answers or is excluded.
func (a *Admission) Start(g *background.Group, carry Carrier) {
	awaited := a.Awaited()
	if len(awaited) > 0 {
		a.cfg.Logger.Info("waiting for peers to verify this member's identity", zap.Int("peers", len(awaited)))
	}
	for _, node := range awaited {
		// It may neither answer nor refuse a connection.
		g.After(a.cfg.ElectionTimeout, func() { a.Unreachable(node) })
		g.Go(func(t *background.Task) { a.keepIntroducing(t, node, carry) })
	}
}

// keepIntroducing asks a node until it accepts this one.
func (a *Admission) keepIntroducing(t *background.Task, node uint64, carry Carrier) {
	log := a.cfg.Logger.With(zap.Stringer("node", placementpb.NodeID(node)))
	var failing, wiped background.Episode
	for first := true; ; first = false {
		resp, err := carry(t, a.Introduction(node), !first, background.Forever)
		switch {
		case t.Stopped():
			return
		case err != nil:
			a.Unreachable(node)
		default:
			err = a.Take(node, resp)
		}
		switch {
		case err == nil, background.Closed(a.ready), a.cfg.Members.Excluded() != nil:
			return
		case errors.As(err, new(otherDirectoryError)):
			if wiped.Begins(err) {
				log.Warn("peer has lost its data and was rejected; waiting for another peer")
			}
		case !first && failing.Begins(err):
			log.Warn("peer has not accepted this member; retrying", zap.Error(err))
		}
		if !t.Sleep(client.RetryPause) {
			return
		}
	}
}
