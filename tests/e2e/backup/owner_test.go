package backup

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// serverOfOrdinaryUser starts a server that may write backups below home. If the test runs as root, the
// server does not.
func serverOfOrdinaryUser(t *testing.T) (endpoint, home string, uid int) {
	home, uid = must(os.MkdirTemp("", "owner"))(t), os.Geteuid()
	t.Cleanup(func() { _ = os.RemoveAll(home) })
	binary := filepath.Join(home, "hawser")
	run(t, "cp", compat.HawserBinary(t), binary)
	endpoint, peer := ports.Loopback(t), "http://"+ports.Loopback(t)
	server := exec.Command(binary, "--data-dir", filepath.Join(home, "data"), "--backup-allowed-urls", home,
		"--listen-client-urls", "http://"+endpoint, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer)
	server.Dir, server.Env = home, child.Environ()
	if uid == 0 {
		uid = 4711
		check(t, os.Chown(home, uid, uid))
		server.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(uid)}}
	}
	t.Cleanup(must(child.Supervise(server))(t).Kill)
	must(dial(t, endpoint, "").Get(t.Context(), "key"))(t) // It waits for the server, and a command does not.
	return endpoint, home, uid
}

func TestScheduledBackupsGoOnAfterABackupByHand(t *testing.T) {
	t.Parallel()
	endpoint, home, uid := serverOfOrdinaryUser(t)
	c := dial(t, endpoint, "")
	awaitBackup := func() {
		t.Helper()
		revision := must(c.Put(t.Context(), "key", "value"))(t).Header.Revision
		var s *adminpb.BackupStatus
		testcluster.Wait(t, func() string { return fmt.Sprintf("a backup of revision %d: %v", revision, s) }, func() bool {
			s = must(adminpb.NewAdminClient(c.ActiveConnection()).ClusterStatus(t.Context(), &adminpb.ClusterStatusRequest{}))(t).Backup
			return s.GetRevision() >= revision && s.GetError() == ""
		})
	}
	dir := filepath.Join(home, "scheduled", "backups")
	createFull := func() {
		t.Helper()
		wantExit(t, 0, "Wrote full backup", retryWhileLocked, "create", dir, "--full", "--endpoints", endpoint)
	}
	setSchedule(t, c, often(dir))
	awaitBackup()
	createFull()
	awaitBackup()

	// The command also has to create the directories.
	setSchedule(t, c, &adminpb.ClusterSettings{BackupIntervalMs: new(uint64(3_600_000))})
	check(t, os.Rename(filepath.Dir(dir), filepath.Join(home, "lost")))
	createFull()
	setSchedule(t, c, often(dir))
	awaitBackup()
	for _, file := range filesIn(t, dir) {
		info := must(os.Stat(file))(t)
		if owner := int(info.Sys().(*syscall.Stat_t).Uid); owner != uid || info.Mode().Perm() != 0o600 {
			t.Errorf("%s has the owner %d and the mode %v, and the server runs as %d", file, owner, info.Mode(), uid)
		}
	}

	// The owner of some other directory gets no backup to read.
	other := filepath.Join(home, "other")
	wantExit(t, 0, "Wrote full backup", "", "create", other, "--endpoints", endpoint)
	if owner := int(must(os.Stat(filesIn(t, other)[0]))(t).Sys().(*syscall.Stat_t).Uid); owner != os.Geteuid() {
		t.Errorf("a backup outside the scheduled location belongs to user %d", owner)
	}
}

func TestLocationThatTheServerCannotReadIsRefused(t *testing.T) {
	t.Parallel()
	endpoint, home, uid := serverOfOrdinaryUser(t)
	admin := adminpb.NewAdminClient(dial(t, endpoint, "").ActiveConnection())
	existing, created := filepath.Join(home, "existing"), filepath.Join(home, "created")
	check(t, os.Mkdir(existing, 0o700))
	check(t, os.Chown(existing, uid, -1))
	for _, dir := range []string{existing, created} {
		wantExit(t, 0, "Wrote full backup", "", "create", dir, "--full", "--endpoints", endpoint)
		file := filesIn(t, dir)[0]
		if uid == os.Geteuid() {
			check(t, os.Chmod(file, 0))
		}
		request := &adminpb.SetSettingsRequest{Settings: often(dir)}
		if _, err := admin.SetSettings(t.Context(), request); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("chown -R %d", uid)) {
			t.Errorf("scheduling backups in %s: %v", dir, err)
		}
		run(t, "chown", "-R", fmt.Sprint(uid), dir)
		check(t, os.Chmod(file, 0o600))
		must(admin.SetSettings(t.Context(), request))(t)
		testcluster.Wait(t, func() string { return "a scheduled backup in " + dir }, func() bool { return len(filesIn(t, dir)) > 1 })
	}
}
