package auth

import (
	"bytes"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// stepDeparture returns what a step of its move to another cluster makes of a tenant, and old if that is nothing (R20).
func stepDeparture(old *placementpb.Tenant, c *placementpb.TenantChange) (*placementpb.Tenant, error) {
	asked, d := c.Tenant.Departure, &placementpb.TenantDeparture{}
	proto.Merge(d, old.Departure)
	own := d.Fenced && d.Token == asked.GetToken()
	switch c.Action {
	case placementpb.TenantChange_ACTION_SET_DEPARTURE:
		d.Allowed = asked.GetAllowed()
	case placementpb.TenantChange_ACTION_FENCE:
		switch obstacle := tenancy.DepartureObstacle(old); {
		case own:
		case obstacle != "":
			return nil, conflict("%s", obstacle)
		case d.Fenced && asked.GetToken() != 0:
			return nil, conflict("tenant %q is already fenced, by an operator or another follower", old.Name)
		}
		d.Fenced, d.Token = true, asked.GetToken()
	case placementpb.TenantChange_ACTION_RELEASE:
		if asked.GetToken() == 0 {
			return nil, invalid("only root lifts a tenant's fence without its token, with `hawser tenant unfence`")
		}
		if own {
			d.Fenced, d.Token = false, 0
		}
	default:
		d.Fenced, d.Token = false, 0
	}
	t := proto.CloneOf(old)
	if t.Departure = d; !d.Allowed && !d.Fenced {
		t.Departure = nil
	}
	if proto.Equal(t, old) {
		return old, nil
	}
	return t, nil
}

// checkFences rejects a user's write to an interval that has keys of a fenced tenant.
func (v *View) checkFences(p *subject, key, rangeEnd []byte, write bool) error {
	if write && tenancy.Fenced(p.tenant) {
		return tenancy.ErrFenced
	}
	if !write || p.tenant != nil || v.tenants == nil {
		return nil
	}
	end := rangeEnd
	if bytes.Equal(end, []byte{0}) {
		end = nil
	}
	for _, t := range v.tenants.Overlapping(key, end) {
		if len(rangeEnd) == 0 && !t.Covers(key, nil) {
			break
		}
		if tenancy.Fenced(t) {
			return tenancy.DepartureConflict(t)
		}
	}
	return nil
}
