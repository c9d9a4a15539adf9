package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

// maxHandovers bounds the disasters that they add to a run.
const maxHandovers = 4

// ownerName names the user who gets the keys in a handover.
func ownerName(handover int) string { return fmt.Sprint("owner", handover) }

func tenantChange(action placementpb.TenantChange_Action, t *placementpb.Tenant, users ...string) *placementpb.AuthChange {
	c := &placementpb.TenantChange{Action: action, Tenant: t, Users: users, SetUsers: action == placementpb.TenantChange_ACTION_SET}
	return &placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: c}}
}

// handovers passes the clients' keys from one user to the next. Each ends with a recovery from one disk
// of before and one of after, so that the keys and the users are from different moments (R16).
type handovers struct {
	*disasters
	count int
	// steps are the rest of the current handover. Each is repeated until it reports success.
	steps []func() bool
}

func (d *disasters) startHandovers() {
	h := &handovers{disasters: d}
	h.steps = []func() bool{h.command("add-role owners"), h.command("grant owners read k00 k99")}
	d.w.repeat(20*time.Millisecond, func() {
		switch w := d.w; {
		case w.outage != nil: // a user's own changes make its requests begin again (R9)
		case !w.authority.on:
			w.changeAuthority()
		case len(h.steps) == 0 && h.count < maxHandovers:
			h.plan()
		case len(h.steps) > 0 && h.steps[0]():
			h.steps = h.steps[1:]
		}
	})
}

func (h *handovers) plan() {
	w := h.w
	h.count++
	grant := h.command("grant-role " + ownerName(h.count) + " owners")
	if w.opt.Tenants && w.rng.IntN(2) == 0 {
		grant = h.change(tenantChange(placementpb.TenantChange_ACTION_SET, simTenants[0], ownerName(h.count)))
	}
	fs := vfs.NewMem()
	var early, late *simNode
	var revision int64
	h.steps = []func() bool{
		func() bool {
			if early, late = h.pair(); early != nil {
				w.failedIf(early.copyDisk(fs, early.copyName()))
			}
			return true
		},
		h.command("delete-user " + ownerName(h.count-1)),
		func() bool { revision = w.clients[0].lastRevision(); return true },
		h.command("add-user " + ownerName(h.count)),
		func() bool { return w.clients[0].lastRevision() > revision+3 },
		grant,
		h.command("set-password " + ownerName(h.count) + " p000"), // The grant reaches more disks meanwhile.
		func() bool {
			if early != nil {
				_, err := h.strikeOn(fs, []*simNode{early, late}, 1)
				w.failedIf(err)
			}
			return true
		},
	}
}

// pair draws two nodes. The later one lacks a range or the meta group, which the earlier one must then
// supply, or the earlier one's old disk completes a majority of the meta group. It returns nil if there are no such nodes.
func (h *handovers) pair() (early, late *simNode) {
	w, s := h.w, h.w.sequencer()
	nodes := slices.DeleteFunc(w.remaining(), func(n *simNode) bool { return !n.up() })
	if s == nil || s.core.Router.Directory() == nil || w.opt.Nodes < 2 || w.opt.MemberChanges > 0 {
		return nil, nil
	}
	hasAll := func(some ...*simNode) bool {
		for _, d := range s.core.Router.Directory().All() {
			if !slices.ContainsFunc(some, func(n *simNode) bool { return d.HasVoterOn(n.id()) }) {
				return false
			}
		}
		return slices.ContainsFunc(some, s.knowsAsMetaVoter)
	}
	twoAreAMajority := len(s.core.Meta.Voters()) < 4
	w.rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	for _, late := range nodes {
		for _, early := range nodes {
			if early != late && hasAll(early, late) && (twoAreAMajority || !hasAll(late)) {
				return early, late
			}
		}
	}
	return nil, nil
}

func (n *simNode) knowsAsMetaVoter(other *simNode) bool {
	return slices.Contains(n.core.Meta.Voters(), n.core.Members.List().MetaReplica(other.id()))
}

func (h *handovers) command(line string) func() bool { return h.change(authtext.MustParse(line)) }

// change returns a step that sends a change once, and waits for any result.
func (h *handovers) change(c *placementpb.AuthChange) func() bool {
	var ended bool
	var deadline time.Duration
	return func() bool {
		if deadline != 0 {
			return ended || h.w.time.now > deadline
		}
		if n := h.w.pickServer(); n != nil {
			deadline = h.w.time.now + time.Second
			n.changeAuth(c, func(*placementpb.AuthResult, error) { ended = true })
		}
		return false
	}
}
