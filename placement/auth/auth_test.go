package auth_test

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

// TestScenarios applies changes to a state (testdata): "change" with lines of
// authtext, each prints a refusal or nothing; "state"; "ask" with lines USER
// read|write|root KEY [END] [revision=N], as the user with a token of the state.
// Every state is also what its rows, and its snapshot, say.
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		v := auth.NewView(auth.New())
		rows := newRows()
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var out strings.Builder
			for _, line := range strings.Split(strings.TrimSpace(d.Input), "\n") {
				switch d.Cmd {
				case "change":
					before := authtext.Dump(v.State)
					s, changed, err := v.Apply(authtext.MustParse(line))
					if err != nil {
						fmt.Fprintf(&out, "%s: %v\n", line, err)
					}
					if err != nil && s != v.State || before != authtext.Dump(v.State) {
						t.Errorf("%s: %q changed the state it was applied to", d.Pos, line)
					}
					rows.take(changed)
					rows.check(t, s)
					v = auth.NewView(s)
				case "ask":
					fmt.Fprintf(&out, "%s: %s\n", line, ask(v, line))
				}
			}
			if d.Cmd == "state" {
				return authtext.Dump(v.State)
			}
			return out.String()
		})
	})
}

func ask(v *auth.View, line string) string {
	w := strings.Fields(line)
	revision := v.Revision()
	if n, ok := strings.CutPrefix(w[len(w)-1], "revision="); ok {
		fmt.Sscan(n, &revision)
		w = w[:len(w)-1]
	}
	var err error
	if w[1] == "root" {
		err = v.Admin(strings.Trim(w[0], `"`))
	} else {
		end := ""
		if len(w) > 3 {
			end = strings.ReplaceAll(w[3], `\0`, "\x00")
		}
		err = v.Allows(w[0], revision, []byte(w[2]), []byte(end), w[1] == "write")
	}
	if err != nil {
		return err.Error()
	}
	return "yes"
}

// durableRows are the rows that changes have set and not deleted.
type durableRows struct {
	header      *placementpb.AuthHeader
	users       map[uint64]*placementpb.AuthUser
	roles       map[uint64]*placementpb.AuthRole
	permissions map[[2]uint64]*placementpb.AuthPermission
}

func newRows() *durableRows {
	return &durableRows{
		users: map[uint64]*placementpb.AuthUser{}, roles: map[uint64]*placementpb.AuthRole{},
		permissions: map[[2]uint64]*placementpb.AuthPermission{},
	}
}

func (r *durableRows) take(c auth.Rows) {
	if c.Header != nil {
		r.header = c.Header
	}
	for _, u := range c.Users {
		r.users[u.Id] = u
	}
	for _, o := range c.Roles {
		r.roles[o.Id] = o
	}
	for _, p := range c.Permissions {
		r.permissions[[2]uint64{p.RoleId, p.Id}] = p
	}
	for _, u := range c.Dropped.GetUsers() {
		delete(r.users, u.Id)
	}
	for _, o := range c.Dropped.GetRoles() {
		delete(r.roles, o.Id)
	}
	for _, p := range c.Dropped.GetPermissions() {
		delete(r.permissions, [2]uint64{p.RoleId, p.Id})
	}
}

// check holds the rows, and the snapshot, against the state.
func (r *durableRows) check(t *testing.T, s *auth.State) {
	t.Helper()
	loaded, err := auth.FromSnapshot(&placementpb.AuthSnapshot{
		Header: r.header, Roles: slices.Collect(maps.Values(r.roles)), Permissions: slices.Collect(maps.Values(r.permissions)), Users: slices.Collect(maps.Values(r.users)),
	})
	if err != nil {
		t.Fatalf("the rows of\n%s%v", authtext.Dump(s), err)
	}
	if got, want := authtext.Dump(loaded), authtext.Dump(s); got != want {
		t.Fatalf("the rows say\n%swant\n%s", got, want)
	}
	data, err := proto.Marshal(s.Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	all := &placementpb.AuthSnapshot{}
	if err := proto.Unmarshal(data, all); err != nil {
		t.Fatal(err)
	}
	copied, err := auth.FromSnapshot(all)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := authtext.Dump(copied), authtext.Dump(s); got != want {
		t.Fatalf("the snapshot says\n%swant\n%s", got, want)
	}
}

// TestAgainstSetsOfKeys: what merged intervals allow is what the permissions allow
// key by key, over a keyspace small enough to try them all, as roles and users change;
// and a view that takes over what was merged before says the same.
func TestAgainstSetsOfKeys(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 1))
	letters := "abcdefgh"
	pick := func(of ...string) string { return of[rng.IntN(len(of))] }
	key := func() string { return string(letters[rng.IntN(len(letters))]) }
	for range 30 {
		s := auth.New()
		copied := auth.NewCopy()
		rows := newRows()
		apply := func(line string) {
			c := authtext.MustParse(line)
			next, changed, err := s.Apply(c)
			if err != nil {
				return
			}
			rows.take(changed)
			s = next
			if err := copied.Cut(&placementpb.Cut{AuthChanges: []*placementpb.AuthChange{c}}); err != nil {
				t.Fatal(err)
			}
		}
		for _, line := range []string{"add-user root", "grant-role root root", "add-user u", "add-user v", "enable"} {
			apply(line)
		}
		for range 120 {
			role, user := pick("r", "s", "t", "root"), pick("u", "v", "w")
			end := pick("", key(), key(), `\0`)
			apply(pick(
				"add-role "+role, "grant-role "+user+" "+role, "grant-role "+user+" "+role, "revoke-role "+user+" "+role,
				"grant "+role+" "+pick("read", "write", "readwrite", "nothing")+" "+key()+" "+end,
				"grant "+role+" "+pick("read", "write", "readwrite")+" "+key()+" "+end,
				"revoke "+role+" "+key()+" "+end, pick("delete-role "+role, "add-user "+user, "delete-user "+user, "disable", "enable"),
			))
			if rng.IntN(8) == 0 {
				rows.check(t, s)
			}
			v := copied.View()
			if got, want := authtext.Dump(v.State), authtext.Dump(s); got != want {
				t.Fatalf("the copy is\n%swant\n%s", got, want)
			}
			for range 20 {
				user, k, e, write := pick("u", "v", "w", "root"), key(), pick("", key(), key(), "\x00"), rng.IntN(2) == 0
				want := allowedKeyByKey(s, user, k, e, write, letters)
				if got := v.Allows(user, s.Revision(), []byte(k), []byte(e), write) == nil; got != want {
					t.Fatalf("%s writes=%v [%q, %q): %v, want %v in\n%s", user, write, k, e, got, want, authtext.Dump(s))
				}
			}
		}
	}
}

// allowedKeyByKey looks at each key that the interval has: letters, and what comes
// directly behind each, so that a point and an interval differ.
func allowedKeyByKey(s *auth.State, name, key, end string, write bool, letters string) bool {
	if !s.Enabled() {
		return true
	}
	u := s.User(name)
	if u == nil {
		return false
	}
	if slices.Contains(s.RolesOf(u), "root") {
		return true
	}
	in := func(k, start, end string) bool {
		return end == "" && k == start || end == "\x00" && k >= start || k >= start && k < end
	}
	may := func(k string) bool {
		for _, name := range s.RolesOf(u) {
			r := s.Role(name)
			if r == nil {
				continue
			}
			for _, p := range r.Permissions() {
				fits := p.Access == placementpb.AuthAccess_AUTH_ACCESS_READ_WRITE ||
					write && p.Access == placementpb.AuthAccess_AUTH_ACCESS_WRITE || !write && p.Access == placementpb.AuthAccess_AUTH_ACCESS_READ
				if fits && in(k, string(p.Interval.Key), string(p.Interval.RangeEnd)) {
					return true
				}
			}
		}
		return false
	}
	keys := []string{key}
	for _, l := range letters {
		keys = append(keys, string(l), string(l)+"\x00")
	}
	if end == "\x00" {
		keys = append(keys, "\xff") // behind all letters
	}
	for _, k := range keys {
		if (k == key || in(k, key, end)) && !may(k) {
			return false
		}
	}
	return true
}

// A change costs what it changes, whatever there is: deleting a role that all of
// 100,000 users hold, and a permission of a role with very many.
func TestAChangeCostsWhatItChanges(t *testing.T) {
	const users = 100_000
	s := auth.New()
	must := func(line string) auth.Rows {
		t.Helper()
		next, rows, err := s.Apply(authtext.MustParse(line))
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		s = next
		return rows
	}
	must("add-role r")
	for i := range users {
		must(fmt.Sprintf("add-user u%06d", i))
		must(fmt.Sprintf("grant-role u%06d r", i))
	}
	rows := must("delete-role r")
	if len(rows.Users) > 0 || len(rows.Dropped.GetRoles()) != 1 {
		t.Errorf("a deleted role changes %d rows of users", len(rows.Users))
	}
	must("add-role r")
	if got := s.RolesOf(s.User("u000000")); len(got) != 0 {
		t.Errorf("a role of the same name is held: %v", got)
	}
	for i := range 1000 {
		must(fmt.Sprintf("grant r read k%06d", i))
	}
	rows = must("grant r write k000500")
	if len(rows.Permissions) != 1 || len(rows.Roles) != 0 {
		t.Errorf("one permission changes %d rows", len(rows.Permissions)+len(rows.Roles))
	}
}

// A snapshot that contradicts itself is refused, never taken.
func TestSnapshotsThatCannotBeAreRefused(t *testing.T) {
	good := func() *placementpb.AuthSnapshot {
		s := auth.New()
		for _, line := range []string{"add-user root", "grant-role root root", "add-user u", "add-role r", "grant r read a b", "grant r read a c", "enable"} {
			next, _, err := s.Apply(authtext.MustParse(line))
			if err != nil {
				t.Fatal(err)
			}
			s = next
		}
		return proto.CloneOf(s.Snapshot())
	}
	if _, err := auth.FromSnapshot(good()); err != nil {
		t.Fatal(err)
	}
	for name, spoil := range map[string]func(*placementpb.AuthSnapshot){
		"no root":               func(s *placementpb.AuthSnapshot) { s.Users = s.Users[1:] },
		"root without its role": func(s *placementpb.AuthSnapshot) { s.Users[0].Roles = nil },
		"revision 0":            func(s *placementpb.AuthSnapshot) { s.Header.Revision = 0 },
		"user of the future":    func(s *placementpb.AuthSnapshot) { s.Users[1].Id = 99 },
		"role of the future":    func(s *placementpb.AuthSnapshot) { s.Roles[0].Id = 99; s.Permissions = nil },
		"a user twice":          func(s *placementpb.AuthSnapshot) { s.Users = append(s.Users, s.Users[1]) },
		"an id twice":           func(s *placementpb.AuthSnapshot) { s.Users[1].Id = s.Users[0].Id },
		"a role twice":          func(s *placementpb.AuthSnapshot) { s.Roles = append(s.Roles, s.Roles[0]) },
		"permission of nobody":  func(s *placementpb.AuthSnapshot) { s.Roles = nil },
		"empty interval":        func(s *placementpb.AuthSnapshot) { s.Permissions[0].Interval.RangeEnd = []byte("a") },
		"no interval":           func(s *placementpb.AuthSnapshot) { s.Permissions[0].Interval = nil },
		"roles out of order": func(s *placementpb.AuthSnapshot) {
			s.Users[1].Roles = []*placementpb.AuthHeldRole{{Name: "r", Id: 5}, {Name: "a", Id: 5}}
		},
	} {
		s := good()
		spoil(s)
		if _, err := auth.FromSnapshot(s); err == nil {
			t.Errorf("%s: taken", name)
		}
	}
}

// Who waits for another state hears of it, also if it came before the waiting.
func TestCopyTellsOfChanges(t *testing.T) {
	c := auth.NewCopy()
	var ended []string
	c.Ended = func(user string, all bool) { ended = append(ended, fmt.Sprintf("%s/%v", user, all)) }
	v := c.View()
	waiting := c.Changed(v)
	cut := func(lines ...string) {
		t.Helper()
		m := &placementpb.Cut{}
		for _, line := range lines {
			m.AuthChanges = append(m.AuthChanges, authtext.MustParse(line))
		}
		if err := c.Cut(m); err != nil {
			t.Fatal(err)
		}
	}
	cut()
	select {
	case <-waiting:
		t.Fatal("told of a cut without a change")
	default:
	}
	cut("add-user root eA==", "grant-role root root", "enable", "add-user u eA==")
	<-waiting
	<-c.Changed(v)
	cut("set-password u eA==", "delete-user u", "disable")
	if want := "[u/false u/false /true]"; fmt.Sprint(ended) != want {
		t.Errorf("told of %v, want %s", ended, want)
	}
	if err := c.Cut(&placementpb.Cut{AuthChanges: []*placementpb.AuthChange{authtext.MustParse("delete-user u")}}); err == nil {
		t.Error("a change that does not fit was taken")
	}
	if err := c.Cut(&placementpb.Cut{First: true, Auth: &placementpb.AuthSnapshot{Header: &placementpb.AuthHeader{}}}); err == nil {
		t.Error("a snapshot that cannot be was taken")
	}
	if err := c.Cut(&placementpb.Cut{First: true}); err != nil || c.View().Revision() != auth.FirstRevision {
		t.Errorf("a new subscription: %v, revision %d", err, c.View().Revision())
	}
}

// Any bytes are a change that is applied or refused; what is applied can be written
// and read.
func FuzzChange(f *testing.F) {
	for _, line := range []string{"enable", "add-user u eA==", "add-user u no-password", "grant r read a b", "revoke r a", "grant-role u r"} {
		data, err := proto.Marshal(authtext.MustParse(line))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data, "u", []byte("a"), []byte("b"))
	}
	f.Fuzz(func(t *testing.T, data []byte, user string, key, end []byte) {
		c := &placementpb.AuthChange{}
		if proto.Unmarshal(data, c) != nil {
			return
		}
		s := auth.New()
		rows := newRows()
		for _, line := range []string{"add-user root", "grant-role root root", "add-user u", "add-role r", "grant-role u r", "enable"} {
			next, changed, err := s.Apply(authtext.MustParse(line))
			if err != nil {
				t.Fatal(err)
			}
			rows.take(changed)
			s = next
		}
		next, changed, err := s.Apply(c)
		if err != nil && next != s {
			t.Fatal("a refusal with another state")
		}
		rows.take(changed)
		rows.check(t, next)
		v := auth.NewView(next)
		if v.Enabled() && user != "root" && len(next.RolesOf(next.User("root"))) > 0 && v.Allows(user, v.Revision(), key, end, true) == nil {
			u := next.User(user)
			if u == nil || bytes.Equal(data, nil) {
				t.Fatalf("%q may write [%q, %q)", user, key, end)
			}
		}
	})
}
