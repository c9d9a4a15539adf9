package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/stall"
)

// watchdog wires the detection of stalled watches.
func (c *Frontend) watchdog() stall.Watchdog {
	return stall.Watchdog{
		Tick: c.cfg.Tick, ElectionTicks: c.cfg.ElectionTicks, StallTicks: client.StallTimeouts * c.cfg.ElectionTicks,
		Alone:   c.Members.Alone,
		Contact: c.Meta.contact, Stalled: c.Frontier.Stalled, End: c.Watch.EndStalled, Logger: c.log,
		Probe: c.probe,
	}
}

// probe tells done whether a sequencer answers a query.
func (s *session) probe(done func(answered bool)) {
	s.Client.Query(placementpb.Unchecked, nil, func(a *placementpb.QueryAnswer, err error) { done(err == nil && !a.Refused) })
}

// currentOrLocal asks the sequencer for the current revision and the compacted one, under a permit
// (R9), and retries while none serves. It returns router.ErrStalePermit for an old permit, and
// answers with what this node knows while it has no contact with the sequencer.
func (c *Frontend) currentOrLocal(ctx context.Context, permit uint64) (revision, compacted int64, err error) {
	type answer struct {
		*placementpb.QueryAnswer
		err error
	}
	for lost := c.Meta.contact.WhenLost().Done(); !background.Closed(lost); {
		got := make(chan answer, 1)
		withdraw := c.Client.Query(permit, nil, func(a *placementpb.QueryAnswer, err error) { got <- answer{a, err} })
		select {
		case a := <-got:
			switch {
			case errors.Is(a.err, client.ErrOverloaded): // ask again
			case a.err != nil:
				return 0, 0, fmt.Errorf("%w (%w)", router.ErrStopped, a.err)
			case !a.Refused:
				c.Router.Saw(a.Revision) // it goes into a header of a watch
				return a.Revision, a.Compacted, nil
			case a.Reason == placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT:
				return 0, 0, router.ErrStalePermit
			}
			if !background.Sleep(ctx, client.RetryPause) {
				return 0, 0, ctx.Err()
			}
		case <-lost:
			withdraw()
		case <-ctx.Done():
			withdraw()
			return 0, 0, ctx.Err()
		case <-c.local.failed:
			withdraw()
			return 0, 0, fmt.Errorf("%w (%w)", router.ErrStopped, c.local.err())
		}
	}
	_, compacted = c.Frontier.Revision()
	return c.Router.LocalRevision(), compacted, nil
}

// knownRevision implements proxy.WatchSource.Known. Partial cuts may bring a revision a tick late.
func (c *Frontend) knownRevision() (revision int64, ok bool) {
	return c.Router.LocalRevision(), !c.canScopeCuts()
}

// LocalLeases returns the leases in this node's replica of the meta group, if it has one that is
// initialized.
func (c *Core) LocalLeases() *placementpb.LeaseListed {
	if c.Meta.SecondHand() {
		return nil
	}
	return c.Placement.ListLeases()
}
