package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/electionpb"
	"github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// auditedRig starts a node with an audit log of its own in a directory.
func auditedRig(t *testing.T, logs, name string, configure func(*config.Config)) *undoRig {
	return undoRigOf(t, testcluster.Start(t, testcluster.Options{FS: vfs.NewMem(), Configure: func(c *config.Config) {
		if c.Audit.Path, c.BcryptCost = filepath.Join(logs, name), 4; configure != nil {
			configure(c)
		}
	}}))
}

// awaitLog returns once a log in a directory has all of the node's earlier calls.
func (r *undoRig) awaitLog(logs string) {
	mark := fmt.Sprint("~mark", r.del("~mark"), r.node.Inside().ClientAddr())
	r.del(mark)
	testcluster.Wait(r.t, func() string { return "the audit log" }, func() bool {
		paths, _ := filepath.Glob(logs + "/*")
		return slices.ContainsFunc(paths, func(path string) bool {
			text, _ := os.ReadFile(path)
			return bytes.Contains(text, []byte(mark))
		})
	})
}

// wantAuthors compares the users of the changes under a prefix. Each is given once for a revision, and "-" is none.
func (r *undoRig) wantAuthors(prefix string, since int64, logs, want string) {
	r.t.Helper()
	var lines, got []string
	for _, c := range r.changes("changes", prefix, "--since", since, "--audit-log", logs) {
		name := "-"
		if c.Author != nil {
			name = c.Author.name()
		}
		if line := fmt.Sprint(c.Revision, name); !slices.Contains(lines, line) {
			lines, got = append(lines, line), append(got, name)
		}
	}
	if strings.Join(got, ", ") != want {
		r.t.Errorf("the changes of %q are by %q, want %s", prefix, got, want)
	}
}

func TestAuthorsOfLargeTransactionsAndTenants(t *testing.T) {
	t.Parallel()
	logs, ctx := t.TempDir(), t.Context()
	root := auditedRig(t, logs, "log", nil)
	root.enableAuth()
	app, tenant, since := root.as("app"), root.as("t"), root.put("first", "")
	long := "/app/" + strings.Repeat("\xff\n\"", 400)
	var nested []clientv3.Op
	for i := range 20 {
		var puts []clientv3.Op
		for j := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprint("/app/", i, "/", j), ""))
		}
		nested = append(nested, clientv3.OpTxn([]clientv3.Cmp{clientv3.Compare(clientv3.Version("/app/none"), ">", 0)}, nil, puts))
	}
	app.check(app.client.Txn(ctx).Then(nested...).Commit())
	good := app.put(long+"/k", "")
	root.del(long+"/", clientv3.WithPrefix())
	app.del("/app/", clientv3.WithPrefix())
	root.undo("--prefix", "/app/", "--to", good)
	tenant.put("k", "")
	root.put("/t/k", "")
	tenant.del("", clientv3.WithPrefix())
	root.awaitLog(logs)
	app.wantAuthors("/app/", since, logs, "app, app, root, app, root")
	root.wantAuthors("/t/", since, logs, "t of team, root, t of team")
	tenant.wantAuthors("", since, logs, "t of team, root, t of team")
}

// Only the sequencer's node sees whether a revoke deletes keys, and a lock answers long after its put.
func TestAuthorsOfLeasesAndLocksOnEveryMember(t *testing.T) {
	t.Parallel()
	logs, ctx := t.TempDir(), t.Context()
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.Audit.Path, c.BcryptCost = filepath.Join(logs, c.Name), 4 }})
	follower := cluster.Nodes[(slices.Index(cluster.Nodes, cluster.Leader())+1)%3]
	root := undoRigOf(t, follower)
	root.enableAuth()
	app, since := undoRigOf(t, cluster.Leader()).as("app"), root.put("first", "")
	grant := func(r *undoRig, ttl int64) clientv3.LeaseID {
		lease, err := r.client.Grant(ctx, ttl)
		r.check(lease, err)
		return lease.ID
	}
	awaitKeys := func(prefix string, n int) {
		testcluster.Wait(t, func() string { return fmt.Sprint(n, " keys in ", prefix) }, func() bool { return len(root.values(prefix)) == n })
	}

	held := grant(app, 3600)
	app.put("/app/lease/revoked", "", clientv3.WithLease(held))
	root.check(root.client.Revoke(ctx, held))
	app.put("/app/lease/expired", "", clientv3.WithLease(grant(app, 3)))
	awaitKeys("/app/lease/", 0)
	root.check(root.client.Revoke(ctx, grant(root, 3600))) // It has the revision of the expiry.

	lock := func(ctx context.Context, r *undoRig, lease clientv3.LeaseID) ([]byte, error) {
		resp, err := lockpb.NewLockClient(r.client.ActiveConnection()).Lock(ctx, &lockpb.LockRequest{Name: []byte("/app/lock"), Lease: int64(lease)})
		return resp.GetKey(), err
	}
	key, err := lock(ctx, app, grant(app, 3600))
	app.check(key, err)
	waiting, leave := context.WithCancel(ctx)
	go func(lease clientv3.LeaseID) { _, _ = lock(waiting, root, lease) }(grant(root, 3600))
	// As in etcd, only a waiter whose put has been answered takes its key along.
	testcluster.Wait(t, func() string { return "the waiter's record" }, func() bool {
		return len(root.changes("changes", "/app/lock/", "--since", since, "--by", "root", "--audit-log", logs)) == 1
	})
	leave()
	awaitKeys("/app/lock/", 1)
	for _, r := range []*undoRig{app, root} { // The second deletes nothing.
		r.check(lockpb.NewLockClient(r.client.ActiveConnection()).Unlock(ctx, &lockpb.UnlockRequest{Key: key}))
	}

	elections := electionpb.NewElectionClient(app.client.ActiveConnection())
	won, err := elections.Campaign(ctx, &electionpb.CampaignRequest{Name: []byte("/app/election"), Lease: int64(grant(app, 3600))})
	app.check(won, err)
	app.check(elections.Proclaim(ctx, &electionpb.ProclaimRequest{Leader: won.Leader, Value: []byte("v")}))
	app.check(elections.Resign(ctx, &electionpb.ResignRequest{Leader: won.Leader}))

	root.awaitLog(logs)
	undoRigOf(t, app.node).as("root").awaitLog(logs)
	root.wantAuthors("/app/lease/", since, logs, "app, root, app, -")
	root.wantAuthors("/app/lock/", since, logs, "app, root, root, app")
	root.wantAuthors("/app/election/", since, logs, "app, app, app")
}

// Two restores of one backup have the same cluster ID, and use the same revisions.
func TestAuthorsAfterARestoreThatUsesRevisionsAgain(t *testing.T) {
	t.Parallel()
	logs, backups := t.TempDir(), t.TempDir()
	first := auditedRig(t, logs, "first", nil)
	first.enableAuth()
	since := first.put("/app/k", "")
	first.expect(0, "", "backup", "create", backups)
	first.put("/app/other", "")
	first.put("/app/k", "")
	first.awaitLog(logs)
	for name, user := range map[string]string{"second": "app", "third": "root"} {
		r := auditedRig(t, logs, name, func(c *config.Config) { c.Backups.RestoreFrom, c.Backups.RestoreBump = backups, new(uint64(0)) })
		r.awaitTimes()
		writer := r.as(user)
		if revision := writer.del("/app/k"); revision != since+1 {
			t.Fatalf("the restored cluster continues at revision %d, want %d", revision, since+1)
		}
		writer.put("/app/k", "")
		r.as("root").awaitLog(logs)
		writer.wantAuthors("/app/", since, logs, user+", "+user)
		writer.wantAuthors("/app/", since, filepath.Join(logs, "first"), "-, -")
	}
}

func TestAPromotedStandbyKnowsTheAuthorsAtItsSource(t *testing.T) {
	t.Parallel()
	logs := t.TempDir()
	source := auditedRig(t, logs, "source", nil)
	standby := auditedRig(t, logs, "standby", func(c *config.Config) { c.InitialClusterToken = "standby" })
	source.awaitTimes()
	standby.settledTime()
	standby.expect(0, "", "follow", "start", "--source", source.node.Inside().ClientAddr(), "--forward", "--wait")
	source.put("k", "copied")
	source.awaitLog(logs)
	standby.awaitCopyOf(source)
	standby.wantAuthors("k", 1, logs, "(anonymous)")
	standby.expect(0, "", "follow", "promote")
	standby.put("k", "own")
	standby.wantAuthors("k", 1, filepath.Join(logs, "source"), "(anonymous), -")
}

// awaitCopyOf returns once a follower has its source's present revision.
func (r *undoRig) awaitCopyOf(source *undoRig) {
	want := source.del("~nothing")
	testcluster.Wait(r.t, func() string { return "the follower" }, func() bool {
		resp, err := r.client.Get(r.t.Context(), "k", clientv3.WithSerializable())
		return err == nil && resp.Header.Revision >= want
	})
}

func TestAuthorsThroughAProxy(t *testing.T) {
	t.Parallel()
	logs := t.TempDir()
	cluster := testcluster.StartCluster(t, 1, testcluster.Options{Configure: func(c *config.Config) { c.AcceptProxies = true }})
	r := undoRigOf(t, cluster.Nodes[0])
	r.awaitTimes()
	p := testcluster.StartProxy(t, testcluster.Options{Configure: func(c *config.Config) { c.Audit.Path = filepath.Join(logs, "log") }}, cluster.PeerURL(0))
	r.client = p.Client()
	r.put("k", "")
	r.awaitLog(logs)
	r.wantAuthors("k", 1, logs, "(anonymous)")
	if code, stdout, stderr := execute(t, "", "history", "k", "--audit-log", logs, "--endpoints", p.ClientAddr(), "--dial-timeout", "2m", "--command-timeout", "2m"); code != 0 || !strings.Contains(stdout, "(anonymous)") {
		t.Errorf("code %d:\n%s%s", code, stdout, stderr)
	}
}

func TestAuditLogsAreFoundInSubdirectoriesAndWhatIsSkippedIsNamed(t *testing.T) {
	t.Parallel()
	written, dir := t.TempDir(), t.TempDir()
	r := auditedRig(t, written, "log", nil)
	r.awaitTimes()
	r.put("k", "")
	r.awaitLog(written)
	r.check(nil, os.MkdirAll(dir+"/a/b", 0o700))
	for name, target := range map[string]string{"a/b/logs": written, "a/loop": dir, "a/dangling": dir + "/none"} {
		r.check(nil, os.Symlink(target, filepath.Join(dir, name)))
	}
	for name, text := range map[string]string{"a/log.zst": "\x28\xb5\x2f\xfd", "cut": `{"time":"2027-01-05T12:00:00Z","event":"gap","dropped":12}` + "\n{"} {
		r.check(nil, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	out := r.expect(0, `\(anonymous\) +127\..*a/dangling.*Skipped \S+a/log.zst.*/cut, first line 2: unexpected end.*dropped 12 records`, "history", "k", "--audit-log", dir, "--audit-log", dir+"/cut")
	if strings.Count(out, "dropped") != 1 {
		t.Errorf("a file was read twice:\n%s", out)
	}
	r.expect(exitUsage, "log.zst has no audit record", "history", "k", "--audit-log", dir+"/a/log.zst")
}
