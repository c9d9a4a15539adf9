package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The values fill several pages, and the listing starts far below the newest version.
func TestHistoryInPages(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	var revisions []int64
	for i := range 120 {
		if revisions = append(revisions, r.put("k", strings.Repeat("v", 100_000+i))); i%10 == 9 {
			revisions = append(revisions, r.del("k"))
		}
		r.put("k\x00", "neighbour")
	}
	for _, c := range []struct{ until, limit int }{{len(revisions) - 1, 0}, {70, 0}, {70, 30}, {0, 5}} {
		var got []int64
		for _, v := range r.changes("history", "k", "--until", revisions[c.until], "--limit", c.limit) {
			got = append(got, v.Revision)
		}
		want := slices.Clone(revisions[:c.until+1])
		if slices.Reverse(want); c.limit > 0 {
			want = want[:min(c.limit, len(want))]
		}
		if !slices.Equal(got, want) {
			t.Errorf("%+v lists %v, want %v", c, got, want)
		}
	}
}

func TestHistoryShowsDifferences(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.put("k", "a\nb")
	r.put("k", "a\nc")
	r.del("k")
	r.put("k", "d")
	r.expect(0, `5 .* put +1 +-\n.*\+d\n4 .* delete .*-a\n    -c\n3 .* put +3 .* a\n    -b\n    \+c\n2 .*\+a\n    \+b\n$`, "history", "k", "--diff")
	r.expect(0, `-b\n    \+c\nThere may be older`, "history", "k", "--diff", "--until", "r3", "--limit", 1)
	r.check(r.client.Compact(t.Context(), 3))
	r.expect(0, "before this one is not kept.*Versions may be missing: revision 2 is compacted.*To keep more", "history", "k", "--diff")
	r.expect(exitNotFound, "goes back to revision 3", "history", "k", "--since", 1)
	r.expect(exitNotFound, "^Error: revision 2 is compacted.*--backups.*backup-url.*give --since r2", "changes", "", "--since", "r1")
	r.expect(exitNotFound, "give --since r2", "changes", "", "--since", 1, "--summary")
	r.expect(0, `\n3 .* put .*\n4 .* delete`, "changes", "", "--since", 2)
}

func TestChangesAreSummedByPrefix(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.fill("/a/x/", 3, "v")
	r.fill("/a/y/", 2, "v")
	r.put("/a/leaf", "v")
	r.del("/a/x/", clientv3.WithPrefix())
	r.put("/b", "v")
	r.expect(0, `TIME\n"/a" +1 +0 +4 +4 .*\n"/a/x/" +3 +3 +2 +5 .*\n"/a/y/" +2 +0 +3 +3 [^\n]*\n$`, "changes", "/a", "--since", "r1", "--summary")
	r.expect(0, `TIME\n"" +1 +0 .*\n"/a/" +6 +3 [^\n]*\n$`, "changes", "", "--since", "r1", "--summary")
	var last int64
	for i := 0; i <= maxSummedPrefixes; i += 100 {
		var puts []clientv3.Op
		for j := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("/many/%d/k", i+j), ""))
		}
		resp, err := r.client.Txn(t.Context()).Then(puts...).Commit()
		r.check(resp, err)
		last = resp.Header.Revision
	}
	r.expect(0, `TIME\n"/many/" +100 +0 .*more than 10000 prefixes`, "changes", "/many/", "--since", 1, "--summary")
	// The table is printed in parts.
	if out := r.expect(0, "", "changes", "/many/", "--since", revisionText(last-25)); strings.Count(out, "\n") != 2501 || strings.Count(out, "REVISION") != 1 {
		t.Errorf("2500 changes take %d lines", strings.Count(out, "\n"))
	}
}

func TestKeysAndValuesCannotActOnATerminal(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	const hostile = "-'$(x)\x1b[2J\r\u009b\u202e\xff\n9  forged"
	r.put(hostile, hostile)
	mistake := r.put(hostile, hostile+"!")
	for _, args := range [][]any{
		{"history", "--values"}, {"history", "--diff"}, {"changes", "--since", 1, "--values"}, {"changes", "--since", 1, "--summary"},
		{"undo", "--revision", mistake, "--dry-run"}, {"undo", "--to", 1, "--yes"},
	} {
		for _, format := range []string{"table", "json"} {
			out := r.expect(0, "", append(args, "-o", format, "--key-format", "hex", fmt.Sprintf("%x", hostile))...)
			if strings.ContainsAny(out, "\x1b\r\u009b\u202e") || strings.ToValidUTF8(out, "") != out || strings.Contains(out, "\n9  forged") {
				t.Errorf("%v prints %q", args, out)
			}
		}
	}
	report := r.undo("--key-format", "hex", fmt.Sprintf("%x", hostile), "--to", mistake)
	r.undo(printed(report.UndoCommand)...)
	r.wantValues("", map[string]string{})
	line := undoCommandLine(&connection{flags: undoCommand(new(app)).PersistentFlags()}, &selection{selectors: []selector{{key: []byte("it's $HOME")}}}, 1, 2)
	if want := `hawser undo 'it'\''s $HOME' --revision 2`; line != want {
		t.Errorf("the command is %s, want %s", line, want)
	}
}

func TestTimesSurviveARestartAndGoIntoBackups(t *testing.T) {
	r, dir := newUndoRig(t, testcluster.Options{}), t.TempDir()
	r.settledTime()
	began := time.Now()
	good := r.put("k", "good")
	ended, at := time.Now(), r.settledTime()
	r.expect(0, "", "backup", "create", dir)
	bad := r.put("k", "bad")
	r.node.Close()
	r.node.Restart()
	r.client = r.node.Client()

	first := r.changes("history", "k")[1]
	after, _ := time.Parse(time.RFC3339, *first.EarliestTime)
	by, _ := time.Parse(time.RFC3339, *first.Time)
	if after.After(ended) || by.Before(began) {
		t.Errorf("a put from %v to %v is dated from %v to %v", began, ended, after, by)
	}
	if changes := r.changes("changes", "", "--since", at); len(changes) != 1 || changes[0].Revision != bad {
		t.Errorf("since %s: %v", at, changes)
	}
	uncertain := after.Add(time.Millisecond).Format(past.TimeLayout)
	r.expect(exitNotFound, fmt.Sprintf("--to r%d takes .* --to r%d keeps", good-1, good), "undo", "k", "--to", uncertain, "--dry-run")

	r.expect(0, "", "backup", "create", dir)
	catalog, err := testcluster.ListBackups(dir)
	r.check(catalog, err)
	for i, revision := range []int64{good, bad} {
		marks, err := clock.DecodeMarks(catalog.Backups[0].Files[i].Marks)
		if after, by := marks.DateOf(revision); err != nil || after == 0 || by == 0 {
			t.Errorf("file %d does not date revision %d: %v, %v", i, revision, marks, err)
		}
	}
	r.compact()
	r.undo("k", "--to", at, "--backups", dir)
	r.wantValues("k", map[string]string{"k": "good"})
}

// enableAuth adds root, the user "app" who writes /app/ and reads /shared/, and the tenant of user "t".
func (r *undoRig) enableAuth() {
	ctx, c := r.t.Context(), r.client
	r.awaitTimes()
	for _, user := range []string{"root", "app", "t"} {
		r.check(c.UserAdd(ctx, user, "secret"))
	}
	r.check(c.RoleAdd(ctx, "app"))
	r.check(c.RoleGrantPermission(ctx, "app", "/app/", "/app0", clientv3.PermissionType(clientv3.PermReadWrite)))
	r.check(c.RoleGrantPermission(ctx, "app", "/shared/", "/shared0", clientv3.PermissionType(clientv3.PermRead)))
	r.check(c.UserGrantRole(ctx, "app", "app"))
	r.check(c.UserGrantRole(ctx, "root", "root"))
	r.check(c.AuthEnable(ctx))
	*r = *r.as("root")
	r.expect(0, "", "tenant", "create", "team", "--prefix", "/t/", "--users", "t")
}

func (r *undoRig) as(user string) *undoRig {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{r.node.Inside().ClientAddr()}, Username: user, Password: "secret"})
	r.check(c, err)
	r.t.Cleanup(func() { _ = c.Close() })
	return &undoRig{t: r.t, node: r.node, client: c, user: user + ":secret"}
}

func TestPastObeysPermissions(t *testing.T) {
	root, dir := newUndoRig(t, testcluster.Options{}), t.TempDir()
	root.enableAuth()
	app := root.as("app")
	var good int64
	for _, key := range []string{"/app/k", "/shared/k", "/secret/k"} {
		good = root.put(key, "v")
	}
	root.del("/app/", clientv3.WithRange("/t"))
	root.expect(0, "", "backup", "create", dir)
	for _, line := range []string{"history /secret/k", "changes / --since 1", "undo --prefix /secret/ --to 1 --dry-run", "history /secret/k --backups " + dir} {
		app.expect(exitFailed, "^Error: .*permission denied", printed(line)...)
	}
	anonymous := undoRigOf(t, root.node)
	anonymous.expect(exitFailed, "give --user", "history", "/app/k")
	app.expect(0, "delete.*put", "history", "/shared/k")
	app.expect(exitFailed, "permission denied[^\n]*\n$", "undo", "/shared/k", "--to", good, "--yes")
	if report := app.undo("--prefix", "/app/", "--to", good); strings.Contains(report.UndoCommand, "secret") {
		t.Errorf("the command has the password: %s", report.UndoCommand)
	}
	root.wantValues("/", map[string]string{"/app/k": "v"})

	// A key that the cluster has compacted must not come back to a new reader unnoticed.
	root.compact()
	root.check(root.client.RoleGrantPermission(t.Context(), "app", "/secret/", "/secret0", clientv3.PermissionType(clientv3.PermRead)))
	root.expect(exitNeedsConsent, "allow-exposed-keys", "undo", "/secret/k", "--to", good, "--yes", "--backups", dir)
	root.undo("/secret/k", "--to", good, "--backups", dir, "--allow-exposed-keys")
	root.wantValues("/secret/", map[string]string{"/secret/k": "v"})
}

func TestTenantUndoesItsOwnKeys(t *testing.T) {
	root, own, whole := newUndoRig(t, testcluster.Options{}), t.TempDir(), t.TempDir()
	root.put("/t/k", "a predecessor's")
	root.del("/t/k")
	root.enableAuth()
	tenant := root.as("t")
	lease, err := tenant.client.Grant(t.Context(), 3600)
	root.check(lease, err)
	good := tenant.put("k", "good", clientv3.WithLease(lease.ID))
	root.put("k", "root's")
	tenant.del("", clientv3.WithPrefix())
	check := func(flags ...any) {
		t.Helper()
		for _, args := range [][]any{{"history", "k", "--limit", 2, "--until", good + 2}, {"changes", "", "--since", good - 1, "--until", good + 2}} {
			got := tenant.changes(slices.Concat(args, flags, []any{"--values"})...)
			slices.SortFunc(got, func(a, b changeJSON) int { return int(a.Revision - b.Revision) })
			if len(got) != 2 || string(got[0].Key) != "k" || string(got[0].Value) != "good" || got[0].Lease != int64(lease.ID) {
				t.Fatalf("%v: %+v", args, got)
			}
		}
		tenant.undo(append(flags, "--prefix", "", "--to", revisionText(good))...)
		tenant.wantValues("", map[string]string{"k": "good"})
		root.wantValues("k", map[string]string{"k": "root's"})
	}
	for _, args := range [][]any{{"history", "k"}, {"changes", "", "--since", "1h"}} {
		if got := tenant.changes(args...); len(got) != 2 {
			t.Errorf("%v: %+v", args, got)
		}
	}
	tenant.expect(exitNotFound, "", "undo", "k", "--to", "r2", "--yes")
	check()

	tenant.del("k")
	tenant.expect(0, "", "backup", "create", own)
	root.expect(0, "", "backup", "create", whole)
	tenant.compact()
	tenant.expect(exitNotFound, "retention of the tenant", "undo", "k", "--to", revisionText(good), "--yes")
	tenant.expect(exitNotFound, "another cluster or tenant", "undo", "k", "--to", revisionText(good), "--yes", "--backups", whole)
	check("--backups", own)
}

// A search for the deleted key in the log would find only the first of these deletes.
func TestAuditLogsNameWhoDeletedAKey(t *testing.T) {
	log := filepath.Join(t.TempDir(), "audit.log")
	t.Parallel()
	root := undoRigOf(t, testcluster.Start(t, testcluster.Options{FS: vfs.NewMem(), Configure: func(c *config.Config) { c.Audit.Path = log }}))
	root.enableAuth()
	app, ctx := root.as("app"), t.Context()
	lease, err := root.client.Grant(ctx, 3600)
	root.check(lease, err)
	deletes := []func(){
		func() { root.del("/app/k") },
		func() { root.del("/a", clientv3.WithRange("/b")) },
		func() { root.del("", clientv3.WithPrefix()) },
		func() {
			root.check(root.client.Txn(ctx).Then(clientv3.OpDelete("/ap", clientv3.WithFromKey())).Commit())
		},
		func() { root.check(root.client.Revoke(ctx, lease.ID)) },
	}
	for _, del := range deletes {
		app.put("/app/k", "v", clientv3.WithLease(lease.ID))
		root.del("/nothing") // Its record has the put's revision.
		del()
		app.del("/app/nothing")
	}
	root.put("last", "")
	testcluster.Wait(t, func() string { return "the audit log" }, func() bool {
		text, _ := os.ReadFile(log)
		return strings.Contains(string(text), `"last"`)
	})
	changes := root.changes("changes", "/app/", "--since", 1, "--audit-log", filepath.Dir(log))
	for _, c := range changes {
		want := Author{User: map[string]string{"put": "app", "delete": "root"}[c.Operation]}
		if c.Author == nil || c.Author.User != want.User || !strings.HasPrefix(c.Author.Address, "127.") {
			t.Errorf("the %s at revision %d is by %+v, want %+v", c.Operation, c.Revision, c.Author, want)
		}
	}
	if len(changes) != 2*len(deletes) {
		t.Errorf("%d changes", len(changes))
	}
	root.expect(0, `USER +ADDRESS\n.*delete.*root +127\..*put.*app +127\.`, "history", "/app/k", "--audit-log", log)
	root.expect(0, `app at 127[.0-9]+, root at 127`, "changes", "/app/", "--since", 1, "--summary", "--audit-log", log)
}
