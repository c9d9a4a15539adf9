package sequencer

import (
	"testing"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

// Releases up to 0.5.0 know only the fields tenant and roles.
func TestEarlierReleasesGiveAReadOnlyUserNoAccess(t *testing.T) {
	a := newAuthWorld(t)
	for _, line := range []string{"add-user root", "grant-role root root", "add-user u p000", "add-role r", "grant-role u r", "enable"} {
		a.commit(authtext.MustParse(line))
	}
	a.commit(&placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: &placementpb.TenantChange{
		Action: placementpb.TenantChange_ACTION_CREATE, ReadOnlyUsers: []string{"u"}, SetReadOnly: true,
		Tenant: &placementpb.Tenant{Id: 1, Name: "t", Prefix: []byte("t"), Created: 1, RetentionSeconds: 1},
	}}})
	all := a.committed.Auth().Snapshot()
	if row := all.Users[1]; row.Name != "u" || row.Tenant != 0 || len(row.Roles) > 0 {
		t.Errorf("the row is %v", row)
	}
	back, err := auth.FromSnapshot(all)
	if err != nil {
		t.Fatal(err)
	}
	if u := back.User("u"); u.Tenant != 1 || !u.ReadOnly || !back.HasRole(u, "r") {
		t.Errorf("this release reads %+v", u)
	}
}
