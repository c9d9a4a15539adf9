package backup

import (
	"archive/zip"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// A fixture testdata/etcd-VERSION.zip has a snapshot of that etcd and what it answered.
const (
	fixtureSnapshot = "snapshot.db"
	fixtureAnswers  = "answers.txt"
)

func TestSnapshotsOfOlderEtcd(t *testing.T) {
	paths := must(filepath.Glob("testdata/etcd-*.zip"))(t)
	if len(paths) == 0 {
		t.Fatal("no fixtures")
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			archive, dir := must(zip.OpenReader(path))(t), t.TempDir()
			check(t, errors.Join(os.CopyFS(dir, archive), archive.Close()))
			h := newHawser(t, 1, 0)
			h.restore(filepath.Join(dir, fixtureSnapshot), 0)
			want := string(must(os.ReadFile(filepath.Join(dir, fixtureAnswers)))(t))
			wantSame(t, "restored", observe(t, address(h.start().Nodes[0])), strings.Split(want, "\n"))
		})
	}
}

// TestWriteEtcdFixtures writes a fixture for each server of $HAWSER_OLD_ETCD that has none.
func TestWriteEtcdFixtures(t *testing.T) {
	for _, binary := range filepath.SplitList(os.Getenv("HAWSER_OLD_ETCD")) {
		version := strings.Fields(run(t, binary, "--version"))[2]
		path := filepath.Join("testdata", "etcd-"+version+".zip")
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		etcd := startEtcd(t, binary, testcluster.Dir(t))
		populate(t, etcd.Endpoint)
		answers, dir := observe(t, etcd.Endpoint), filepath.Dir(save(t, dial(t, etcd.Endpoint, "root")))
		check(t, os.WriteFile(filepath.Join(dir, fixtureAnswers), []byte(strings.Join(answers, "\n")), 0o600))
		file := must(os.Create(path))(t)
		archive := zip.NewWriter(file)
		check(t, errors.Join(archive.AddFS(os.DirFS(dir)), archive.Close(), file.Close()))
	}
}
