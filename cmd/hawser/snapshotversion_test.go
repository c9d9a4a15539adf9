package main

import (
	"bytes"
	"crypto/sha256"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/tests/support/etcddb"
)

func TestASnapshotOfALaterEtcdNeedsTheFlagThatItsRefusalNames(t *testing.T) {
	dir := t.TempDir()
	content := etcddb.Encode(t, &etcdfile.State{Revision: 1, Compacted: -1, Auth: etcdfile.Auth{Revision: 1}})
	content = bytes.ReplaceAll(content, []byte(etcdfile.StorageVersion), []byte("3.8.0"))
	sum, path := sha256.Sum256(content), filepath.Join(dir, "etcd.db")
	if err := os.WriteFile(path, append(content, sum[:]...), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"snapshot", "status", path}, {"snapshot", "restore", path, "--data-dir", filepath.Join(dir, "data")}} {
		if code, _, stderr := execute(t, "", args...); code == 0 || !strings.Contains(stderr, "--skip-version-check") {
			t.Errorf("%s: exit code %d, %q", args[1], code, stderr)
		}
		if code, stdout, stderr := execute(t, "", append(args, "--skip-version-check")...); code != 0 || !strings.Contains(stdout+stderr, "3.8.0") {
			t.Errorf("%s with the flag: exit code %d, %q, %q", args[1], code, stdout, stderr)
		}
	}
}
