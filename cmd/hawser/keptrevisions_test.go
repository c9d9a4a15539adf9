package main

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/tests/support/kubevalue"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// A Kubernetes watcher resumes after the revision of its last event, and so misses any other object of that revision.
// These tests check that whatever copies objects keeps their revisions apart.

const registry = "/registry/"

func copyRig(t *testing.T, token string, opt testcluster.Options) *undoRig {
	configure := opt.Configure
	opt.FS, opt.Configure = vfs.NewMem(), func(c *config.Config) {
		if c.InitialClusterToken, c.BcryptCost = token, 4; configure != nil {
			configure(c)
		}
	}
	return undoRigOf(t, testcluster.Start(t, opt))
}

// churn creates objects and deletes a third of them, each in a revision of its own.
func (r *undoRig) churn(name string, objects int) {
	for i := range objects {
		o := kube.Object{APIVersion: "v1", Kind: "ConfigMap", Namespace: "shop", Name: fmt.Sprint(name, i), UID: fmt.Sprint("uid-", name, i)}
		r.put(registry+o.Name, string(kubevalue.Protobuf(o, "")))
	}
	for i := 0; i < objects; i += 3 {
		r.del(fmt.Sprint(registry, name, i))
	}
}

func (r *undoRig) modRevisions(prefix string) map[string]int64 {
	resp, err := r.client.Get(r.t.Context(), prefix, clientv3.WithPrefix())
	r.check(resp, err)
	revisions := map[string]int64{}
	for _, kv := range resp.Kvs {
		revisions[strings.TrimPrefix(string(kv.Key), prefix)] = kv.ModRevision
	}
	return revisions
}

func (r *undoRig) wantModRevisions(want map[string]int64) {
	r.t.Helper()
	if got := r.modRevisions(registry); !maps.Equal(got, want) {
		r.t.Fatalf("the objects have the revisions %v, want %v", got, want)
	}
}

// eventsApart reads a watch up to a revision, fails if two events share one, and reports whether it got that far.
func (r *undoRig) eventsApart(watch clientv3.WatchChan, upTo int64) bool {
	r.t.Helper()
	var last int64
	for resp := range watch {
		for _, e := range resp.Events {
			if e.Kv.ModRevision == last {
				r.t.Fatalf("%s shares revision %d with another object", e.Kv.Key, last)
			}
			last = e.Kv.ModRevision
		}
		if last >= upTo {
			return true
		}
	}
	return false
}

// resumeAfter watches from the revision after each object's. It returns how many watchers were not told to list again.
func (r *undoRig) resumeAfter(prefix string, objects ...map[string]int64) (served int) {
	r.t.Helper()
	revisions := []int64{1}
	for _, o := range objects {
		revisions = slices.AppendSeq(revisions, maps.Values(o))
	}
	slices.Sort(revisions)
	end := r.put(prefix+"~end", "")
	for _, revision := range slices.Compact(revisions) {
		ctx, cancel := context.WithCancel(r.t.Context())
		if r.eventsApart(r.client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(revision+1)), end) {
			served++
		}
		cancel()
	}
	r.del(prefix + "~end")
	return served
}

func (r *undoRig) watchRegistry() clientv3.WatchChan {
	watch := r.client.Watch(r.t.Context(), registry, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	if created := <-watch; !created.Created {
		r.t.Fatal(created.Err())
	}
	return watch
}

func (r *undoRig) address() string { return r.node.Inside().ClientAddr() }

func TestAnImportShowsNoWatcherObjectsUnderOneRevision(t *testing.T) {
	t.Parallel()
	source, file := copyRig(t, "source", testcluster.Options{}), filepath.Join(t.TempDir(), "etcd.db")
	source.churn("a", 300)
	objects := source.modRevisions(registry)
	source.expect(0, "", "snapshot", "save", file)
	root := copyRig(t, "host", testcluster.Options{})
	for _, user := range []string{"root", "t"} {
		root.check(root.client.UserAdd(t.Context(), user, "secret"))
	}
	root.check(root.client.UserGrantRole(t.Context(), "root", "root"))
	root.check(root.client.AuthEnable(t.Context()))
	root = root.as("root")
	root.expect(0, "", "tenant", "create", "team", "--prefix", "/t/", "--users", "t")
	root.expect(0, "", "tenant", "import", "team", "--snapshot", file)
	tenant, stored := root.as("t"), root.modRevisions("/t/"+registry)
	if len(slices.Compact(slices.Sorted(maps.Values(stored)))) == len(stored) {
		t.Fatal("the import has written one object at a time, so this test shows nothing")
	}
	tenant.wantModRevisions(objects)
	if tenant.resumeAfter(registry, objects, stored) == 0 {
		t.Error("no watcher could continue")
	}
	// The keys that a removal leaves show the revisions of the import's transactions.
	root.expect(0, "", "tenant", "remove", "team")
	root.resumeAfter("/t/"+registry, objects, stored)
}

func TestMovesKeepTheRevisionsOfObjects(t *testing.T) {
	t.Parallel()
	source, root := copyRig(t, "source", testcluster.Options{}), copyRig(t, "host", testcluster.Options{})
	source.awaitTimes()
	source.churn("loaded", 60)
	root.enableAuth()
	root.expect(0, "", "tenant", "follow", "team", "--source", source.address(), "--forward", "--wait")
	tenant := root.as("t")
	relayed := tenant.watchRegistry()
	source.churn("streamed", 60)
	objects := source.modRevisions(registry)
	root.expect(0, "", "tenant", "promote", "team")
	tenant.wantModRevisions(objects)
	tenant.resumeAfter(registry, objects, root.modRevisions("/t/"+registry))
	if !tenant.eventsApart(relayed, tenant.put(registry+"after", "")) {
		t.Error("the relayed watcher has ended")
	}

	own := copyRig(t, "own", testcluster.Options{})
	own.awaitTimes()
	root.expect(0, "", "tenant", "allow-move", "team")
	own.expect(0, "", "follow", "start", "--source", root.address(), "--source-user", "t:secret", "--allow-anonymous", "--wait")
	objects = tenant.modRevisions(registry)
	own.expect(0, "", "follow", "promote")
	own.wantModRevisions(objects)
	if own.resumeAfter(registry, objects) == 0 {
		t.Error("no watcher could continue")
	}
}

func TestAForcedMoveKeepsTheRevisionsOfObjects(t *testing.T) {
	t.Parallel()
	source, root := copyRig(t, "source", testcluster.Options{}), copyRig(t, "host", testcluster.Options{})
	source.churn("a", 60)
	objects := source.modRevisions(registry)
	root.enableAuth()
	root.expect(0, "", "tenant", "follow", "team", "--source", source.address(), "--wait")
	source.node.Close()
	root.expect(0, "", "tenant", "promote", "team", "--force")
	tenant := root.as("t")
	tenant.wantModRevisions(objects)
	tenant.resumeAfter(registry, objects, root.modRevisions("/t/"+registry))
}

func TestARemovalEndsATenantsWatchersBeforeItDeletesObjects(t *testing.T) {
	t.Parallel()
	root := copyRig(t, "host", testcluster.Options{})
	root.enableAuth()
	tenant := root.as("t")
	tenant.churn("a", 30)
	objects, watch := tenant.modRevisions(registry), tenant.watchRegistry()
	root.expect(0, "", "tenant", "remove", "team", "--delete-keys")
	if resp := <-watch; len(resp.Events) > 0 || resp.Err() == nil {
		t.Errorf("the watcher gets %d events and the error %v", len(resp.Events), resp.Err())
	}
	root.resumeAfter("/t/"+registry, objects)
}

func TestAStandbyKeepsTheRevisionsOfObjects(t *testing.T) {
	t.Parallel()
	source, standby := copyRig(t, "source", testcluster.Options{}), copyRig(t, "standby", testcluster.Options{})
	source.awaitTimes()
	standby.awaitTimes()
	source.churn("loaded", 60)
	standby.expect(0, "", "follow", "start", "--source", source.address(), "--forward", "--wait")
	live := standby.watchRegistry()
	source.churn("streamed", 60)
	if !standby.eventsApart(live, source.put(registry+"last", "")) {
		t.Error("the watcher has ended")
	}
	before := source.modRevisions(registry)
	standby.wantModRevisions(before)

	// A reload invents the deletes that the source has compacted, many in one revision.
	standby.expect(0, "", "follow", "stop")
	stale := standby.watchRegistry()
	for name := range before {
		source.del(registry + name)
	}
	source.churn("reloaded", 60)
	source.compact()
	source.churn("kept", 30)
	objects := source.modRevisions(registry)
	standby.expect(0, "", "follow", "start", "--source", source.address(), "--wait")
	standby.awaitCopyOf(source)
	standby.expect(0, "", "follow", "promote")
	standby.wantModRevisions(objects)
	if standby.resumeAfter(registry, before, objects) == 0 {
		t.Error("no watcher could continue")
	}
	if standby.eventsApart(stale, standby.put(registry+"after", "")) {
		t.Error("a watcher has continued across the compacted revisions")
	}
}

func TestRestoresAndRecoveriesKeepTheRevisionsOfObjects(t *testing.T) {
	t.Parallel()
	source, backups, file := undoRigOf(t, testcluster.Start(t, testcluster.Options{})), t.TempDir(), filepath.Join(t.TempDir(), "etcd.db")
	for _, name := range []string{"full", "increment"} {
		source.churn(name, 30)
		source.expect(0, "", "backup", "create", backups)
	}
	source.expect(0, "", "snapshot", "save", file)
	objects := source.modRevisions(registry)
	source.node.Close()
	for name, command := range map[string][]string{
		"backup":              {"backup", "restore", backups},
		"backup with history": {"backup", "restore", backups, "--bump-revision", "0"},
		"snapshot":            {"snapshot", "restore", file},
		"recovery":            {"recover", "apply", source.node.Dir()},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			if code, _, stderr := execute(t, "", append(command, "--data-dir", dir)...); code != 0 {
				t.Fatal(stderr)
			}
			r := undoRigOf(t, testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.DataDir = dir }}))
			r.wantModRevisions(objects)
			if served := r.resumeAfter(registry, objects); name == "backup with history" && served <= len(objects) {
				t.Errorf("only %d watchers could continue", served)
			}
		})
	}
}
