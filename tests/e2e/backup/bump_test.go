package backup

import (
	"errors"
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// restoreByCommand runs `hawser backup restore` once for each member, and starts them.
func (h *hawser) restoreByCommand(t *testing.T, dir string, flags ...string) *hawser {
	t.Helper()
	for i, n := range h.Nodes {
		peer := h.peers[nameOf(i)]
		wantExit(t, 0, "Restored", "", append([]string{
			"restore", dir, "--data-dir", n.Dir(), "--name", nameOf(i), "--initial-cluster", h.initial, "--initial-advertise-peer-urls", peer.String(),
		}, flags...)...)
	}
	return h.start()
}

func (h *hawser) loseAll() {
	for _, n := range h.Nodes {
		n.Kill()
		n.Lose()
	}
}

// putTimes returns the revisions of the first and the last put.
func putTimes(t *testing.T, c *clientv3.Client, key string, count int) (first, last int64) {
	t.Helper()
	for i := range count {
		last = must(c.Put(t.Context(), key, fmt.Sprint(i)))(t).Header.Revision
		if i == 0 {
			first = last
		}
	}
	return first, last
}

// wantCompacted checks that a watcher which has seen a revision cannot go on as if nothing had happened.
func wantCompacted(t *testing.T, c *clientv3.Client, seen int64) {
	t.Helper()
	watch := c.Watch(t.Context(), "key", clientv3.WithRev(seen+1))
	putTimes(t, c, "key", 7)
	if response := deadline.Receive(t, watch); !errors.Is(response.Err(), rpctypes.ErrCompacted) {
		t.Fatalf("a watch that had seen revision %d got %v and %v", seen, response.Events, response.Err())
	}
}

func TestRestoresOfOneBackupRepeatNoRevision(t *testing.T) {
	for _, members := range []int{1, 3} {
		t.Run(fmt.Sprint(members, " members"), func(t *testing.T) {
			t.Parallel()
			n, dir := testcluster.Start(t, testcluster.Options{}), t.TempDir()
			putTimes(t, n.Client(), "key", 1)
			create(t, dir, n, online.First)
			_, seen := putTimes(t, n.Client(), "key", 5)
			h := newHawser(t, members, 0)
			for round := range 4 {
				c := h.restoreByCommand(t, dir).Nodes[members-1].Client()
				got := must(c.Get(t.Context(), "key"))(t)
				if got.Header.Revision <= seen || got.Count != 1 {
					t.Errorf("restore %d answers %v, and clients have seen revision %d", round, got, seen)
				}
				wantCompacted(t, c, seen)
				if round == 1 { // The later rounds restore a cluster that was itself restored.
					dir = t.TempDir()
					create(t, dir, h.Nodes[0], online.First)
				}
				_, seen = putTimes(t, c, "key", 5)
				h.loseAll()
			}
		})
	}
}

func TestRestoreFromRepeatsNoRevision(t *testing.T) {
	t.Parallel()
	n, dir := testcluster.Start(t, testcluster.Options{}), t.TempDir()
	create(t, dir, n, online.First)
	_, seen := putTimes(t, n.Client(), "key", 5)
	c := testcluster.NewCluster(t, 3, restoredFrom(dir, nil))
	killAtEnd(t, c.Nodes...)
	for range 2 {
		check(t, startAll(c.Nodes[:2]...))
		check(t, c.Nodes[2].TryRestart())
		wantCompacted(t, c.Nodes[2].Client(), seen)
		_, seen = putTimes(t, c.Nodes[2].Client(), "key", 5)
		(&hawser{Cluster: c}).loseAll()
	}
}

func TestOnlyTheFirstStartAfterARestoreBumps(t *testing.T) {
	t.Parallel()
	n, dir := testcluster.Start(t, testcluster.Options{}), t.TempDir()
	create(t, dir, n, online.First)
	restored := newHawser(t, 1, 0).restoreByCommand(t, dir).Nodes[0]
	first, _ := putTimes(t, restored.Client(), "key", 2)
	restored.Kill()
	restored.Restart()
	must(restored.Client().Get(t.Context(), "key", clientv3.WithRev(first)))(t)
}

func TestRestoreWithAGivenBump(t *testing.T) {
	t.Parallel()
	n, dir := testcluster.Start(t, testcluster.Options{}), t.TempDir()
	first, last := putTimes(t, n.Client(), "key", 3)
	create(t, dir, n, online.First)
	c := newHawser(t, 1, 0).restoreByCommand(t, dir, "--bump-revision", "0").Nodes[0].Client()
	if got := must(c.Get(t.Context(), "key", clientv3.WithRev(first)))(t); got.Header.Revision != last || string(got.Kvs[0].Value) != "0" {
		t.Errorf("without a bump: %v", got)
	}
	c = newHawser(t, 1, 0).restoreByCommand(t, dir, "--bump-revision", "1000", "--mark-compacted").Nodes[0].Client()
	if got := must(c.Get(t.Context(), "key"))(t); got.Header.Revision != last+1000 {
		t.Errorf("with a bump of 1000: %v", got)
	}
}
