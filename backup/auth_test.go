package backup

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/tests/support/etcddb"
)

// restoreAuth restores a file with root, and the given users and roles. The "~" of "name~"
// becomes the byte 0xff.
func restoreAuth(t *testing.T, users []*authpb.User, roles ...*authpb.Role) (*auth.View, string) {
	t.Helper()
	space := scratch.Space{Dir: t.TempDir()}
	users = append(users, &authpb.User{Name: []byte("root"), Roles: []string{"root"}})
	content := etcddb.Encode(t, &etcdfile.State{Compacted: -1, Auth: etcdfile.Auth{Enabled: true, Users: users, Roles: roles}})
	content = bytes.ReplaceAll(content, []byte("name~"), []byte("name\xff"))
	file, err := etcdfile.ReadOptions{}.NewReader(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		t.Fatal(err)
	}
	r, err := NewRestore(t.Context(), file, space, RestoreOptions{SkipHashCheck: true})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	return auth.NewView(r.Meta.Auth), strings.Join(r.Warnings, "\n")
}

func readable(v *auth.View, user string) (keys []string) {
	for _, key := range []string{"\x00", "a", "b", "c"} {
		if v.Allows(user, v.Revision(), []byte(key), nil, false) == nil {
			keys = append(keys, key)
		}
	}
	return keys
}

func grant(key, end string) *authpb.Permission {
	return &authpb.Permission{Key: []byte(key), RangeEnd: []byte(end)}
}

func TestGrantsThatAllowNothingInEtcdAllowNothing(t *testing.T) {
	role := &authpb.Role{Name: []byte("r"), KeyPermission: []*authpb.Permission{
		grant("", "\x00"), grant("", "c"), grant("", ""), grant("a", "a"), grant("c", "a"), grant("c", "b"),
		{PermType: 3, Key: []byte("a")}, grant("b", ""),
	}}
	v, warnings := restoreAuth(t, []*authpb.User{{Name: []byte("u"), Roles: []string{"r"}}}, role)
	if got := readable(v, "u"); !slices.Equal(got, []string{"b"}) {
		t.Errorf("the user may read %q", got)
	}
	if !strings.Contains(warnings, `"" to "\x00" in role "r"`) || !strings.Contains(warnings, "and 1 more") {
		t.Errorf("warnings: %s", warnings)
	}
}

func TestNamesThatAreNotUTF8KeepTheirPermissions(t *testing.T) {
	v, warnings := restoreAuth(t,
		[]*authpb.User{{Name: []byte("name~"), Roles: []string{"names", "name~"}}, {Name: []byte("u"), Roles: []string{`name\xff`}}},
		&authpb.Role{Name: []byte(`name\xff`), KeyPermission: []*authpb.Permission{grant("a", "")}},
		&authpb.Role{Name: []byte("names"), KeyPermission: []*authpb.Permission{grant("b", "")}},
		&authpb.Role{Name: []byte("name~"), KeyPermission: []*authpb.Permission{grant("c", "")}},
	)
	for user, want := range map[string][]string{`name\xff`: {"b", "c"}, "u": {"a"}} {
		if got := readable(v, user); !slices.Equal(got, want) {
			t.Errorf("%s may read %q, want %q", user, got, want)
		}
	}
	if !strings.Contains(warnings, `"name\xff" to "name\\xff_"`) {
		t.Errorf("warnings: %s", warnings)
	}
}
