package node

import (
	"context"
	"errors"

	"github.com/hawser-kv/hawser/placement/contact"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/stall"
)

// watchdog wires the detection of stalled watches.
func (c *Frontend) watchdog() stall.Watchdog {
	return stall.Watchdog{
		Tick: c.cfg.Tick, ElectionTicks: c.cfg.ElectionTicks, StallTicks: contact.StallTimeouts * c.cfg.ElectionTicks,
		Alone:   c.Members.Alone,
		Contact: c.Meta.contact, Stalled: c.Frontier.Stalled, End: c.Watch.EndStalled, Logger: c.log,
		Probe: func(done func(answered bool)) {
			c.Client.Query(placementpb.Unchecked, nil, func(a *placementpb.QueryAnswer, err error) { done(err == nil && !a.Refused) })
		},
	}
}

// errContactLost interrupts a request that can be answered locally.
var errContactLost = errors.New("no contact with the sequencer")

// currentOrLocal is currentUnless, but answers with what this node knows while it has no contact
// with the sequencer.
func (c *Frontend) currentOrLocal(ctx context.Context, permit uint64) (revision, compacted int64, err error) {
	revision, compacted, err = c.currentUnless(ctx, permit, c.Meta.contact.WhenLost().Done())
	if errors.Is(err, errContactLost) {
		_, compacted = c.Frontier.Revision()
		return c.Router.LocalRevision(), compacted, nil
	}
	return revision, compacted, err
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
