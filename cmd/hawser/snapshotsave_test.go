package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// fillingDisk has no space for scratch files once it is full.
type fillingDisk struct {
	vfs.FS
	full atomic.Bool
}

func (d *fillingDisk) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	if d.full.Load() {
		return testcluster.WithoutScratchSpace().GetDiskUsage(path)
	}
	return d.FS.GetDiskUsage(path)
}

func TestASnapshotAndABackupNeedNoSpaceOnAMember(t *testing.T) {
	t.Parallel()
	disk, dir, ctx := &fillingDisk{FS: vfs.Default}, t.TempDir(), t.Context()
	r := undoRigOf(t, testcluster.Start(t, testcluster.Options{FS: disk, Splits: []string{"b"}, Configure: func(c *config.Config) { c.BcryptCost = 4 }}))
	for _, user := range []string{"root", "t"} {
		r.check(r.client.UserAdd(ctx, user, "secret"))
	}
	r.check(r.client.UserGrantRole(ctx, "root", "root"))
	r.check(r.client.AuthEnable(ctx))
	r = r.as("root")
	r.expect(0, "", "tenant", "create", "team", "--prefix", "/t/", "--users", "t")
	tenant := r.as("t")
	lease, err := r.client.Grant(ctx, 1000)
	r.check(lease, err)
	for _, key := range []string{"a", "c", "a", "b"} {
		r.check(r.client.Put(ctx, key, "v", clientv3.WithLease(lease.ID)))
		put, err := tenant.client.Put(ctx, key, "v")
		r.check(put, err)
		r.check(tenant.client.Compact(ctx, put.Header.Revision))
	}
	r.check(r.client.Delete(ctx, "c"))
	saved := func() []byte {
		r.expect(0, "Snapshot saved", "snapshot", "save", filepath.Join(dir, "snapshot.db"))
		file, err := os.ReadFile(filepath.Join(dir, "snapshot.db"))
		r.check(file, err)
		return file
	}
	byServer := saved()

	disk.full.Store(true)
	stream, err := r.client.Snapshot(ctx)
	if err == nil {
		_, err = stream.Read(make([]byte, 1))
	}
	if err == nil || !strings.Contains(err.Error(), "'hawser snapshot save' builds the file") {
		t.Errorf("etcd's client gets %v", err)
	}
	if !bytes.Equal(saved(), byServer) {
		t.Error("the command has built another file than the server")
	}
	r.expect(0, "", "backup", "create", filepath.Join(dir, "backups"))
	if code, _, stderr := tenant.exec("snapshot", "save", filepath.Join(dir, "tenant.db")); code == 0 || !strings.Contains(stderr, "'hawser backup create' needs no space") {
		t.Errorf("a tenant's user gets code %d and %q", code, stderr)
	}
	own := filepath.Join(t.TempDir(), "own")
	tenant.expect(0, "Wrote full", "backup", "create", own)
	r.check(tenant.client.Put(ctx, "d", "v"))
	tenant.expect(0, "Wrote incremental", "backup", "create", own)
	var got strings.Builder
	code := (&app{stdout: &got, stderr: io.Discard}).run([]string{"export", "--backups", own})
	if want := fmt.Sprintf(strings.Repeat(`{"key":%q,"value":"v"}`+"\n", 4), "a", "b", "c", "d"); code != 0 || got.String() != want {
		t.Errorf("an export of the tenant's backup has code %d and %q", code, got.String())
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 2 {
		t.Errorf("the directory has %v: %v", entries, err)
	}
}
