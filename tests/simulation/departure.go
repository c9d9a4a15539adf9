package simulation

import (
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// departure is the source's side of a move out (R20). It fences the guest as a follower does, while the guest's
// clients write and its leases expire, and lifts the fence as after a failed promotion.
type departure struct {
	*guest
	// standing is the token of a fence from its acknowledgement until its release is asked for, or 0.
	standing uint64
	// The fence stood at both revisions. A follower would continue above final.
	final, later int64
}

const guestFence = 11

func (d *departure) step(action placementpb.TenantChange_Action, state *placementpb.TenantDeparture) *placementpb.TenantChange {
	return &placementpb.TenantChange{Action: action, Tenant: &placementpb.Tenant{Name: guestName, Id: d.tenant.Id, Departure: state}}
}

func (d *departure) play() error {
	w := d.w
	fence := d.step(placementpb.TenantChange_ACTION_FENCE, &placementpb.TenantDeparture{Token: guestFence})
	release := func(token uint64) *placementpb.TenantChange {
		return d.step(placementpb.TenantChange_ACTION_RELEASE, &placementpb.TenantDeparture{Token: token})
	}
	consent := func(allowed bool) *placementpb.TenantChange {
		return d.step(placementpb.TenantChange_ACTION_SET_DEPARTURE, &placementpb.TenantDeparture{Allowed: allowed})
	}
	for _, step := range []struct {
		what string
		do   func(session) error
		rest time.Duration
	}{
		{"a tenant's own consent", func(s session) error { return s.mustReject(guestName, consent(true), "a tenant's own consent (R20)") }, 0},
		{"a fence without consent", func(s session) error { return s.mustReject(guestName, fence, "a fence without consent (R20)") }, 0},
		{"the consent", func(s session) error { return s.changeAs("root", consent(true)) }, w.upTo(3 * time.Second)},
		{"the tenant's fence", func(s session) error { return d.fence(s, fence) }, 0},
		{"another follower's release", func(s session) error { return s.changeAs(guestName, release(foreignFence)) }, 0},
		{"the end of the consent", func(s session) error { return s.changeAs("root", consent(false)) }, w.upTo(4 * time.Second)},
		{"the revision behind the fence", func(s session) (err error) { d.later, err = s.revision(); return err }, 0},
		{"the tenant's release", func(s session) error { d.standing = 0; return s.changeAs(guestName, release(guestFence)) }, 0},
	} {
		if err := d.command(step.what, step.do); err != nil {
			return err
		}
		if err := d.pass(step.rest); err != nil {
			return err
		}
	}
	d.arrival.source.gone = true
	w.sightings.count(fencedTenant, d.later > d.final)
	return d.await("the end of the fence", func() bool { return d.tenant.Departure == nil })
}

// fence lets writes and an expiry race the fence. Its answer has the earliest revision that a follower could read after it.
func (d *departure) fence(s session, change *placementpb.TenantChange) error {
	for left := s.t.Countdown(2 * time.Second); left() > 0 && s.t.Sleep(2*time.Millisecond); {
		if n := d.w.sequencer(); n != nil && n.core.Placement.Leases().Waiting > 0 {
			break
		}
	}
	for _, c := range []*simClient{d.user, d.root} {
		d.w.time.after(d.w.upTo(2*d.w.opt.Network.MaxDelay), func() {
			if c.op == nil {
				d.put(c)
			}
		})
	}
	res, err := askSequencer(s, func(done func(*placementpb.AuthResult, error)) func() {
		return s.front.Client.ChangeAuth(guestName, asAuthChange(change), done)
	})
	if err != nil {
		return err
	} else if res.Refused {
		return fmt.Errorf("the fence is rejected: %s", res.Message)
	}
	d.standing, d.final = guestFence, res.Revision
	return nil
}

func (d *departure) check() error {
	if late := d.changesWithin(d.final, d.later); len(late) > 0 {
		return fmt.Errorf("two writers: the tenant was fenced from revision %d to %d, and has %v (R20)", d.final, d.later, late[0])
	}
	return nil
}
