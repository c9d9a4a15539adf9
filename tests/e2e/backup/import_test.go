package backup

import (
	"crypto/sha256"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// files returns the checksums of all files below dir.
func files(t *testing.T, dir string) map[string][sha256.Size]byte {
	t.Helper()
	sums := make(map[string][sha256.Size]byte)
	check(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			sums[path] = sha256.Sum256(must(os.ReadFile(path))(t))
		}
		return err
	}))
	return sums
}

// wantRejected checks that a node does not start, says why, and changes nothing.
func wantRejected(t *testing.T, n *testcluster.Node, texts ...string) {
	t.Helper()
	before := files(t, n.Dir())
	err := n.TryRestart()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Fatalf("got %v, want an error with %q", err, text)
		}
	}
	if !maps.Equal(files(t, n.Dir()), before) {
		t.Error("the directory was changed")
	}
}

func TestImportOfDirectoriesThatEtcdutlRestored(t *testing.T) {
	t.Parallel()
	etcd := startEtcd(t, etcdtools.Server.Path(t), testcluster.Dir(t))
	populate(t, etcd.Endpoint)
	want, path := observe(t, etcd.Endpoint), save(t, dial(t, etcd.Endpoint, "root"))

	// The fourth member has no replicas.
	h := newHawser(t, 4, 3)
	for i, n := range h.Nodes {
		peer := h.peers[nameOf(i)]
		run(t, etcdtools.Etcdutl.Path(t), "snapshot", "restore", path, "--data-dir", n.Dir(), "--name", nameOf(i),
			"--initial-cluster", h.initial, "--initial-advertise-peer-urls", peer.String(), "--initial-cluster-token", "restored")
	}
	etcdFiles := filepath.Join(h.Nodes[0].Dir(), "member")
	before := files(t, etcdFiles)
	// An earlier import died after it had moved its engine into place.
	for _, name := range []string{"restoring/LOCK", "engine/CURRENT"} {
		name = filepath.Join(h.Nodes[0].Dir(), name)
		check(t, errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte("partial"), 0o600)))
	}
	for _, n := range h.start().Nodes {
		wantSame(t, "imported", observe(t, address(n)), want)
	}
	putEtcdFilesBack(t, h.Nodes[0].Dir())
	if !maps.Equal(files(t, etcdFiles), before) {
		t.Error("etcd's files were changed")
	}
}

// etcdBinaries are etcd 3.7 and the older servers that $HAWSER_OLD_ETCD lists, separated as in PATH.
func etcdBinaries(t *testing.T) []string {
	return append(filepath.SplitList(os.Getenv("HAWSER_OLD_ETCD")), etcdtools.Server.Path(t))
}

func TestImportOfAStoppedEtcd(t *testing.T) {
	for _, binary := range etcdBinaries(t) {
		t.Log(binary)
		h := newHawser(t, 1, 0)
		n := h.Nodes[0]
		etcd := startEtcd(t, binary, n.Dir())
		populate(t, etcd.Endpoint)
		want, path := observe(t, etcd.Endpoint), save(t, dial(t, etcd.Endpoint, "root"))
		if err := n.TryRestart(); err == nil || !strings.Contains(err.Error(), "etcd is still running") {
			t.Fatalf("beside a running etcd: %v", err)
		}
		// etcd 3.4 records only changes of keys as applied, so one must come last.
		must(dial(t, etcd.Endpoint, "root").Put(t.Context(), "/last", ""))(t)
		etcd.Stop()

		fromSnapshot := newHawser(t, 1, 0)
		fromSnapshot.restore(path, 0)
		restored := address(fromSnapshot.start().Nodes[0])
		wantSame(t, "restored", observe(t, restored), want)
		must(dial(t, restored, "root").Put(t.Context(), "/last", ""))(t)
		wantSame(t, "imported", observe(t, address(h.start().Nodes[0])), observe(t, restored))

		// The import happens once.
		must(dial(t, address(n), "root").Put(t.Context(), "/new", "hawser"))(t)
		n.Close()
		n.Restart()
		if got := must(dial(t, address(n), "root").Get(t.Context(), "/new"))(t); got.Count != 1 {
			t.Error("a write after the import was lost")
		}
		n.Close()

		// etcd can use its files once they are back. Hawser then cannot know which data is wanted.
		wantEtcdRefuses(t, binary, n.Dir())
		putEtcdFilesBack(t, n.Dir())
		etcd = startEtcd(t, binary, n.Dir())
		must(dial(t, etcd.Endpoint, "root").Put(t.Context(), "/new", "etcd"))(t)
		etcd.Stop()
		wantRejected(t, n, "etcd data that was not imported")
	}
}

func TestImportThatCouldLoseWritesIsRejected(t *testing.T) {
	n := newHawser(t, 1, 0).Nodes[0]
	database, wal := etcdfile.DatabasePath(n.Dir()), filepath.Join(n.Dir(), "member", "wal")
	startEtcd(t, etcdtools.Server.Path(t), n.Dir()).Stop()
	older := must(os.ReadFile(database))(t)
	etcd := startEtcd(t, etcdtools.Server.Path(t), n.Dir())
	must(dial(t, etcd.Endpoint, "").Put(t.Context(), "acknowledged", "v"))(t)
	etcd.Stop()

	// This is what a crash before the database's next commit leaves.
	check(t, os.WriteFile(database, older, 0o600))
	wantRejected(t, n, "the WAL is ahead of the database", "etcdctl snapshot save", "hawser snapshot restore etcd.db --data-dir "+n.Dir())

	log := must(os.OpenFile(must(filepath.Glob(filepath.Join(wal, "*.wal")))(t)[0], os.O_WRONLY, 0))(t)
	must(log.WriteAt(make([]byte, 8), 16))(t) // The second record now looks like the end.
	check(t, log.Close())
	wantRejected(t, n, "incomplete or damaged")

	check(t, os.RemoveAll(wal))
	wantRejected(t, n, "there is no WAL")
}

func TestImportOfAClusterMemberIsRejected(t *testing.T) {
	t.Parallel()
	n := newHawser(t, 1, 0).Nodes[0]
	// Both clusters keep their first member in a directory named n1.
	etcd := processes.Run(t, processes.Options{Binary: etcdtools.Server.Path(t), Dir: filepath.Dir(n.Dir()), Members: 2})
	for _, m := range etcd.Members {
		m.Kill()
	}
	wantRejected(t, n, "it belongs to one of 2 members", "hawser snapshot restore")
}

// Some runbooks restore elsewhere and move only the member directory into place.
func TestRestoredEtcdFilesBesideHawsersAreNotIgnored(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{})
	path, restored := save(t, n.Client()), filepath.Join(filepath.Dir(n.Dir()), "restored")
	n.Close()
	run(t, etcdtools.Etcdutl.Path(t), "snapshot", "restore", path, "--data-dir", restored)
	check(t, os.Rename(filepath.Join(restored, "member"), filepath.Join(n.Dir(), "member")))
	wantRejected(t, n, "etcd data that was not imported")
}
