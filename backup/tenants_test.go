package backup

import (
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

func TestReadOnlyUserStaysOneInEtcdsFormat(t *testing.T) {
	var changes []*placementpb.AuthChange
	for _, line := range []string{"add-user root", "grant-role root root", "add-user reader p000", "add-user writer p000", "enable"} {
		changes = append(changes, authtext.MustParse(line))
	}
	s, err := auth.New(), error(nil)
	for _, c := range append(changes, &placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: &placementpb.TenantChange{
		Action: placementpb.TenantChange_ACTION_CREATE, Users: []string{"writer"}, ReadOnlyUsers: []string{"reader"}, SetReadOnly: true,
		Tenant: &placementpb.Tenant{Id: 3, Name: "t", Prefix: []byte("/t/"), Created: 1, RetentionSeconds: 1},
	}}}) {
		if s, _, err = s.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	file := exportAuth(s)
	held := file.Users[0].Roles
	at := slices.IndexFunc(file.Roles, func(r *authpb.Role) bool { return string(r.Name) == held[0] })
	if len(held) != 1 || at < 0 || file.Roles[at].KeyPermission[0].PermType != authpb.Permission_READ {
		t.Fatalf("for etcd, the reader has %v of the roles %v", held, file.Roles)
	}
	back, _, err := ImportAuth(&file)
	if err != nil {
		t.Fatal(err)
	}
	if reader, writer := back.User("reader"), back.User("writer"); reader.Tenant != 3 || !reader.ReadOnly || writer.Tenant != 3 || writer.ReadOnly {
		t.Errorf("restored: %+v and %+v", reader, writer)
	}
}
