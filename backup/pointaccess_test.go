package backup

import (
	"testing"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// tenantOfUser returns a state in which the user "u" has joined the tenant "t" at a date.
func tenantOfUser(t *testing.T, since int64) *auth.State {
	s, err := auth.FromSnapshot(&placementpb.AuthSnapshot{
		Header:  &placementpb.AuthHeader{Enabled: true, Revision: 9, LastTenant: 1},
		Tenants: []*placementpb.Tenant{{Id: 1, Name: "t", Prefix: []byte("p"), Created: 2, RetentionSeconds: 3600}},
		Users: []*placementpb.AuthUser{
			{Id: 2, Name: "root", Roles: []*placementpb.AuthHeldRole{{Name: "root"}}},
			{Id: 3, Name: "u", Tenant: 1, Since: since},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestUndatedGrantsAreComparedWithThePreviousFile(t *testing.T) {
	users := tenantOfUser(t, 0)
	for name, c := range map[string]struct {
		before       *auth.State
		user, tenant string
		since        int64
		undated      bool
	}{
		"a full file":       {auth.New(), "u", "t", 2, true},
		"an unchanged user": {users, "u", "t", 2, false},
		"a new member":      {users, "v", "t", 9, false},
		"a new tenant":      {users, "v", "other", 2, true},
	} {
		grants := users.Grants()
		grants[0].User, grants[0].Tenant = c.user, c.tenant
		if g := (pointAccess{revision: 5, end: 9, before: c.before}).date(grants)[0]; g.Since != c.since || g.Undated != c.undated {
			t.Errorf("%s: %+v, want since %d, undated %v", name, g, c.since, c.undated)
		}
	}
}

func TestFingerprintIgnoresTheDatesOfUsers(t *testing.T) {
	var restores [2]Restore
	for i := range restores {
		restores[i].Meta.Auth = tenantOfUser(t, int64(i))
		if err := restores[i].fingerprint(); err != nil {
			t.Fatal(err)
		}
	}
	if restores[0].Fingerprint != restores[1].Fingerprint {
		t.Error("the fingerprints differ")
	}
}
