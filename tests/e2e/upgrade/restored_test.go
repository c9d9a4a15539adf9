package upgrade

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The fixture has a node that release 0.9.0 has restored with its default bump, to about 9.5e13, and a backup of that
// node. Its directory pending has the same restore before the first start.
const (
	restoringRelease = "5904cc6"
	restoredArchive  = "testdata/5904cc6-restored.zip"
	restoredAnswers  = "testdata/5904cc6-restored.txt"
	pendingDir       = "pending"
)

var restoredNode = fixture{nodes: 1, leasesAndAuth: true, version: 7}

// TestWriteRestoredFixture writes the fixture if it is missing.
func TestWriteRestoredFixture(t *testing.T) {
	if _, err := os.Stat(restoredArchive); err == nil {
		return
	}
	binary, dir := releasedBinary(t, restoringRelease), testcluster.Dir(t)
	original := unpack(t, fixture{commit: restoringRelease, nodes: 1}.file(".zip"))
	restoreNode(t, binary, original, dir)
	restoreNode(t, binary, original, filepath.Join(dir, pendingDir))
	s := restoredNode.start(t, binary, dir)
	c := restoredNode.root(t, s.endpoints[0])
	must(t)(c.Put(t.Context(), "/a/k00", "after the restore"))
	must(t)(c.Put(t.Context(), "/restored", "1", clientv3.WithLease(fixtureLease)))
	restoredNode.backUp(t, binary, dir, s.endpoints[0])
	answers := describeCopy(t, c)
	s.stop(syscall.SIGKILL)
	pack(t, dir, restoredArchive)
	check(t, os.WriteFile(restoredAnswers, []byte(answers), 0o644))
}

// restoreNode restores the backup in the directory from as the node n1 of the directory into.
func restoreNode(t *testing.T, binary, from, into string) {
	t.Helper()
	out, code := command(t, binary, "backup", "restore", filepath.Join(from, backupsDir),
		"--identity-file", filepath.Join("testdata", "identity.txt"), "--data-dir", filepath.Join(into, "n1"))
	if code != 0 {
		t.Fatalf("backup restore: exit code %d: %s", code, out)
	}
}

func TestClusterThatAnEarlierReleaseRestoredKeepsWorking(t *testing.T) {
	want, err := os.ReadFile(restoredAnswers)
	check(t, err)
	binary := compat.HawserBinary(t)
	// serve returns the revision of a write to the node in a directory, which must be at a cluster version.
	serve := func(dir string, version placementpb.Version) int64 {
		s := restoredNode.start(t, binary, dir)
		defer s.stop(syscall.SIGTERM)
		c := restoredNode.root(t, s.endpoints[0])
		if got := describeCopy(t, c); got != string(want) {
			t.Fatalf("the node answers\n%s\nthe release answered\n%s", got, want)
		}
		awaitVersion(t, s.endpoints[0], version)
		put, err := c.Put(t.Context(), "~later", "1")
		check(t, err)
		return put.Header.Revision
	}
	dir := unpack(t, restoredArchive)
	seen := serve(dir, placementpb.MinVersion)
	again := testcluster.Dir(t)
	restoreNode(t, binary, dir, again)
	if revision := serve(again, placementpb.MaxVersion); revision <= seen {
		t.Errorf("a second restore continues at revision %d, and clients have seen %d", revision, seen)
	}
}

func TestRestoreThatAnEarlierReleaseLeftPendingIsBumped(t *testing.T) {
	s := restoredNode.start(t, compat.HawserBinary(t), filepath.Join(unpack(t, restoredArchive), pendingDir))
	got, err := restoredNode.root(t, s.endpoints[0]).Get(t.Context(), lastKey)
	check(t, err)
	if got.Count != 1 || got.Header.Revision < 1e9 {
		t.Errorf("the node answers %v", got)
	}
}
