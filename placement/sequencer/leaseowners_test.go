package sequencer

import (
	"testing"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/leaseid"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

func TestLeaseSecretMakesItsUsersPermitsStale(t *testing.T) {
	a := newAuthWorld(t)
	for _, line := range []string{"add-user root", "grant-role root root", "add-user u p000", "enable"} {
		a.commit(authtext.MustParse(line))
	}
	change := func(c *placementpb.TenantChange) {
		a.commit(&placementpb.AuthChange{Personal: true, Change: &placementpb.AuthChange_Tenant{Tenant: c}})
	}
	tenant := &placementpb.Tenant{Id: 1, Name: "t", Prefix: []byte("t"), Created: 1, RetentionSeconds: 1}
	change(&placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_CREATE, Users: []string{"u"}, Tenant: tenant})
	before, add := a.committed.Auth().Permit(), tenancy.AddLeaseSecret(tenant)
	add.Tenant.LeaseSecret = make([]byte, leaseid.SecretBytes)
	change(add)
	if user, root := a.permits(access.PersonalPermit(before, "u", false)), a.permits(access.PersonalPermit(before, "root", false)); user || !root {
		t.Errorf("the permit of the tenant's user holds: %v, and root's: %v", user, root)
	}
	if a.permits(access.PersonalPermit(before, "outsider", true)) {
		t.Error("the permit of another user's request that names a lease holds")
	}
}
