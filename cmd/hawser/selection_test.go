package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestChangesAndUndoSelectTheSameKeys(t *testing.T) {
	r, dir := newUndoRig(t, testcluster.Options{Splits: []string{"/b/00300"}}), t.TempDir()
	listed, file := map[string]bool{}, filepath.Join(t.TempDir(), "keys")
	for i := 0; i < 600; i += 7 {
		listed[fmt.Sprintf("/%c/%05d", 'a'+i%3, i)] = true
	}
	r.check(nil, os.WriteFile(file, []byte(strings.Join(slices.Collect(maps.Keys(listed)), "\r\n")), 0o600))
	for i, c := range []struct {
		flags    []any
		includes func(key string) bool
	}{
		{[]any{"--prefix", "/a/", "--prefix", "/c/001"}, func(k string) bool { return k < "/b" || strings.HasPrefix(k, "/c/001") }},
		{[]any{"--match", "/*/*7"}, func(k string) bool { return strings.HasSuffix(k, "7") }},
		{[]any{"--prefix", "", "--exclude", "/b", "--exclude", "*1"}, func(k string) bool { return k[1] != 'b' && !strings.HasSuffix(k, "1") }},
		{[]any{"--keys-file", file, "--match", "/c/0059*"}, func(k string) bool { return listed[k] || strings.HasPrefix(k, "/c/0059") }},
	} {
		for _, compacted := range []bool{false, true} {
			var good int64
			for _, prefix := range []string{"/a/", "/b/", "/c/"} {
				good = r.fill(prefix, 600, fmt.Sprint(i, compacted))
			}
			want := r.values("/")
			maps.DeleteFunc(want, func(key, _ string) bool { return !c.includes(key) })
			r.del("/c/", clientv3.WithPrefix())
			r.del("/", clientv3.WithPrefix())
			flags := c.flags
			if compacted {
				r.expect(0, "", "backup", "create", dir, "--full")
				r.check(r.client.Compact(t.Context(), good+2))
				flags = append(flags, "--backups", dir)
			}
			changes := r.changes(slices.Concat([]any{"changes", "--since", good}, flags)...)
			if len(changes) != len(want) || !slices.IsSortedFunc(changes, func(a, b changeJSON) int { return int(a.Revision - b.Revision) }) {
				t.Errorf("%q lists %d changes, want %d in order", flags, len(changes), len(want))
			}
			report := r.undo(append(flags, "--to", good)...)
			r.wantValues("/", want)
			r.undo(printed(report.UndoCommand)...)
			r.wantValues("/", map[string]string{})
		}
	}
}

func TestANamespaceIsReadWithoutItsNeighbours(t *testing.T) {
	const neighbours = 5000
	r := newUndoRig(t, testcluster.Options{})
	r.fill("/registry/pods/a/", neighbours, "v")
	r.fill("/registry/pods/z/", neighbours, "v")
	good := r.fill("/registry/pods/shop/", 3, "v")
	r.del("/registry/pods/shop/", clientv3.WithPrefix())
	source, conn := r.meteredSource(past.Namespace{Root: "/registry/", Name: "shop"})
	plan, err := source.PlanUndo(t.Context(), past.UndoOptions{To: good, Until: source.Revision()})
	r.check(plan, err)
	defer plan.Close()
	if plan.Tally.Writes() != 3 || conn.total > 10*neighbours {
		t.Errorf("%d writes have read %d bytes", plan.Tally.Writes(), conn.total)
	}
}

// Two users write under one prefix, and one of them is a bad deploy.
func TestUndoByUserKeepsTheOthersWrites(t *testing.T) {
	t.Parallel()
	log := filepath.Join(t.TempDir(), "audit.log")
	root := undoRigOf(t, testcluster.Start(t, testcluster.Options{FS: vfs.NewMem(), Configure: func(c *config.Config) { c.Audit.Path = log }}))
	root.enableAuth()
	root.check(root.client.UserAdd(t.Context(), "deploy", "secret"))
	root.check(root.client.UserGrantRole(t.Context(), "deploy", "root"))
	deploy, app := root.as("deploy"), root.as("app")
	to := app.fill("/app/", 6, "old")
	deploy.put("/app/00000", "bad")
	deploy.put("/app/00000", "worse")
	deploy.put("/app/00001", "bad")
	app.put("/app/00001", "good")
	app.put("/app/00002", "good")
	deploy.put("/app/00002", "bad")
	deploy.del("/app/00003")
	app.del("/app/00004")
	deploy.put("/app/00004", "bad")
	deploy.put("/app/new", "bad")
	app.put("/app/00005", "good")
	by := []any{"--prefix", "/app/", "--by", "deploy", "--audit-log", log}
	testcluster.Wait(t, func() string { return "the audit log" }, func() bool {
		return len(root.changes("changes", "/app/", "--since", to, "--by", "app", "--audit-log", log)) == 4
	})
	if changes := root.changes(append([]any{"changes", "--since", to}, by...)...); len(changes) != 7 {
		t.Errorf("the user's changes are %+v", changes)
	}
	root.expect(0, "No change is by depoly. The audit logs name deploy, app", "undo", "--prefix", "/app/", "--by", "depoly", "--audit-log", log, "--to", to)

	// A copy of the log lacks a later write, which may be either user's.
	records, err := os.ReadFile(log)
	root.check(records, err)
	root.check(nil, os.WriteFile(log+".copy", records, 0o600))
	app.put("/app/new", "unknown")
	root.expect(exitPrecondition, `written later\)  "/app/00001".*who changed it\)  "/app/new"`, "undo", "--prefix", "/app/", "--by", "deploy", "--audit-log", log+".copy", "--to", to, "--yes")
	root.wantValues("/", map[string]string{"/app/00000": "old", "/app/00001": "good", "/app/00002": "good", "/app/00003": "old", "/app/00005": "good", "/app/new": "unknown"})
}

func TestHistoryTakesAPrefix(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	for _, value := range []string{"1\n", "2\n"} {
		r.put("/a/x", "x"+value)
		r.put("/a/y", "y"+value)
		r.put("/b", value)
	}
	r.expect(0, `KEY\n6 [^\n]*"/a/y"\n[^\n]*\n    -y1\n    \+y2\n5 [^\n]*"/a/x"\n[^\n]*\n    -x1\n    \+x2\n3 [^\n]*"/a/y"\n[^\n]*\n    \+y1\nThere may be older`,
		"history", "--prefix", "/a/", "--diff", "--limit", 3)
	r.expect(exitUsage, "one KEY", "history", "--prefix", "/a/", "--raw")
}

func TestPreviewShowsHowDocumentsChange(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.put("/gone", "was here")
	r.put("/password", "old secret")
	to := r.put("/config", `{"replicas":3,"name":"shop"}`)
	r.put("/config", `{"replicas":5,"name":"shop"}`)
	r.put("/password", "new secret")
	r.del("/gone")
	undo := []any{"undo", "--prefix", "/", "--to", to}
	if out := r.expect(0, `-  "replicas": 5,\n    \+  "replicas": 3,`, append(undo, "--dry-run")...); strings.Contains(out, "secret") {
		t.Errorf("a plain value is shown unasked:\n%s", out)
	}
	r.expect(0, `\+was here.*\+old secret`, append(undo, "--dry-run", "--diff")...)
	if out := r.expect(0, "Undone", append(undo, "--yes")...); strings.Contains(out, "replicas") {
		t.Errorf("a script's log gets values:\n%s", out)
	}
}

func TestBadSelectionsAreRejected(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	to := r.put("/a/10", "v")
	r.del("/a/10")
	for line, pattern := range map[string]string{
		"undo /a/ --prefix --yes":          "unlike etcdctl's",
		"undo -n a -n b":                   "one namespace",
		"undo -n a --prefix /a/":           "only with --exclude",
		"undo -n Shop/":                    "not the name of a namespace",
		"undo --match=":                    "--match must not be empty",
		"undo --prefix /a/ --exclude=":     "--exclude must not be empty",
		"undo --exclude /a":                "either a KEY or --prefix",
		"undo --keys-file /no/such/file":   "--keys-file",
		"undo --keys-file " + os.DevNull:   "has no key",
		"undo --prefix /a/ --by alice":     "--by needs --audit-log",
		"undo --prefix /a/ --audit-log .":  "goes with --by",
		"undo --prefix / --etcd-prefix /a": "goes with --namespace",
	} {
		r.expect(exitUsage, pattern, append(printed(line), "--to", to)...)
	}
	r.expect(0, `\(1\) begin with the exclusion "/a/1"`, "undo", "--prefix", "/a/", "--exclude", "/a/1", "--to", to, "--dry-run")
	r.expect(0, "For a pattern, use --match", "undo", "--prefix", "/*/", "--to", to)
	r.wantValues("/", map[string]string{})
}
