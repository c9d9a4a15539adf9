package sequencer

import (
	"testing"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

// authWorld is the authentication of a sequencer that serves.
type authWorld struct {
	*authentication
	cluster *upgradeCluster
}

func newAuthWorld(t *testing.T) authWorld {
	c := newClusterServingAt(t, placementpb.MinVersion, current())
	return authWorld{&c.seq.authentication, c}
}

// commit proposes and commits a change as it is.
func (a authWorld) commit(change *placementpb.AuthChange) {
	next, rows, err := a.proposed.Auth().Apply(change)
	if err != nil {
		a.cluster.t.Fatal(err)
	}
	a.propose(askerOf(a.cluster.seq.sessions.get(1), 1), judgedChange{change, next, rows})
	a.cluster.settle()
}

func TestWhichChangesMakeAPersonalPermitStale(t *testing.T) {
	tenantOf := func(users ...string) *placementpb.AuthChange {
		return &placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: &placementpb.TenantChange{
			Action: placementpb.TenantChange_ACTION_CREATE, Users: users,
			Tenant: &placementpb.Tenant{Id: 1, Name: "t", Prefix: []byte("t"), Created: 1, RetentionSeconds: 1},
		}}}
	}
	text := authtext.MustParse
	for _, tc := range []struct {
		change             *placementpb.AuthChange
		holds, withTenants bool
	}{
		{text("add-user w p000"), true, true}, {text("delete-user v"), true, true}, {text("grant s read a z"), true, true},
		{tenantOf("v"), true, false}, {tenantOf("u"), false, false},
		{text("delete-user u"), false, false}, {text("set-password u p001"), false, false}, {text("revoke-role u r"), false, false},
		{text("delete-role r"), false, false}, {text("revoke r a z"), false, false}, {text("grant r read a z"), false, false},
		{text("disable"), false, false},
	} {
		a := newAuthWorld(t)
		for _, line := range []string{
			"add-user root", "grant-role root root", "add-role r", "add-role s", "add-user u p000", "add-user v p000",
			"grant-role u r", "grant-role v s", "grant r readwrite a z", "enable",
		} {
			a.commit(text(line))
		}
		plain := a.committed.Auth().Permit()
		a.commit(tc.change)
		a.commit(text("enable"))
		batch := &placementpb.GrantRequest{Permit: a.committed.Auth().Permit(), OtherPermits: []uint64{access.PersonalPermit(plain, "u", false)}}
		if a.permits(plain) || a.permitsAll(batch) != tc.holds || a.permits(access.PersonalPermit(plain, "u", true)) != tc.withTenants {
			t.Errorf("after %v: want the plain permit stale, the personal one to hold: %t, and with the tenants: %t", tc.change, tc.holds, tc.withTenants)
		}
	}
}
