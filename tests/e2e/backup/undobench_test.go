package backup

import (
	"flag"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

var undoKeys = flag.Int("undo-keys", 1_000_000, "keys that BenchmarkUndo deletes and brings back")

// undoBench is one node whose keys have the prefix /app/.
type undoBench struct {
	*testing.B
	hawser, backups string
	member          *processes.Member
	client          *clientv3.Client
	// mistake is the revision that has deleted the keys.
	mistake int64
}

// BenchmarkUndo brings back one large delete in three ways, and compares the undos with the prefix restore.
// Each way has its own node. They run at once, because the machine's speed drifts.
func BenchmarkUndo(b *testing.B) {
	fromCluster, fromBackup, restore := newUndoBench(b), newUndoBench(b), newUndoBench(b)
	var setup sync.WaitGroup
	for _, u := range []*undoBench{fromCluster, fromBackup, restore} {
		setup.Go(func() {
			u.fill()
			bad := must(u.client.Put(b.Context(), "/app/000000007", "bad"))(b).Header.Revision
			u.measure("undo of one put", fmt.Sprint("undo --prefix /app/ --yes --revision ", bad))
			if u != fromCluster {
				run(b, u.hawser, "backup", "create", u.backups, "--endpoints", u.member.Client)
			}
			u.deleteAll()
		})
	}
	setup.Wait()
	if b.Failed() {
		return
	}
	for _, u := range []*undoBench{fromBackup, restore} {
		must(u.client.Compact(b.Context(), u.mistake))(b)
	}
	undo := func(u *undoBench) string {
		return fmt.Sprintf("undo --prefix /app/ --yes --to %d --backups %s", u.mistake-1, u.backups)
	}
	var ways sync.WaitGroup
	var clusterUndo, backupUndo, restored time.Duration
	ways.Go(func() { clusterUndo = fromCluster.bringBack("undo from the cluster", undo(fromCluster)) })
	ways.Go(func() { backupUndo = fromBackup.bringBack("undo from the backup", undo(fromBackup)) })
	ways.Go(func() {
		restored = restore.bringBack("prefix restore", "backup restore --prefix /app/ "+restore.backups)
	})
	ways.Wait()
	b.ReportMetric(clusterUndo.Seconds()/restored.Seconds(), "cluster-undo/restore")
	b.ReportMetric(backupUndo.Seconds()/restored.Seconds(), "backup-undo/restore")
}

func newUndoBench(b *testing.B) *undoBench {
	u := &undoBench{B: b, hawser: compat.HawserBinary(b), backups: b.TempDir()}
	u.member = processes.Run(b, processes.Options{Binary: u.hawser, Dir: testcluster.Dir(b), Members: 1}).Members[0]
	u.client = dial(b, u.member.Client, "")
	return u
}

// fill puts the keys, with values of 100 bytes.
func (u *undoBench) fill() {
	const batch, valueBytes = 100, 100
	for first := 0; first < *undoKeys; first += batch {
		values := testcluster.Incompressible(valueBytes * batch)
		var puts []clientv3.Op
		for i := range min(batch, *undoKeys-first) {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("/app/%09d", first+i), string(values[valueBytes*i:][:valueBytes])))
		}
		must(u.client.Txn(u.Context()).Then(puts...).Commit())(u.B)
	}
}

// deleteAll returns once the delete is written out, which `history` waits for.
func (u *undoBench) deleteAll() {
	u.mistake = must(u.client.Delete(u.Context(), "/app/", clientv3.WithPrefix()))(u.B).Header.Revision
	run(u.B, u.hawser, "history", fmt.Sprintf("/app/%09d", *undoKeys-1), "--limit", "1", "--endpoints", u.member.Client)
}

// bringBack measures a command after which all keys must exist.
func (u *undoBench) bringBack(name, line string) time.Duration {
	took := u.measure(name, line)
	found := must(u.client.Get(u.Context(), "/app/", clientv3.WithPrefix(), clientv3.WithCountOnly()))(u.B)
	if found.Count != int64(*undoKeys) {
		u.Fatalf("%s: %d keys have come back", name, found.Count)
	}
	return took
}

// measure runs a command, and logs what it has cost.
func (u *undoBench) measure(name, line string) time.Duration {
	cmd := exec.Command(u.hawser, append(strings.Fields(line), "--endpoints", u.member.Client)...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	before, began := must(u.member.Usage())(u.B), time.Now()
	if err := cmd.Run(); err != nil {
		u.Fatalf("%s: %v\n%s", name, err, stderr.String())
	}
	took, server := time.Since(began), must(u.member.Usage())(u.B).CPU-before.CPU
	own := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	u.Logf("%-22s %7.2f s; CPU: %6.2f s in the server, %6.2f s in the command; the command's peak memory: %d MiB",
		name, took.Seconds(), server.Seconds(), own.Seconds(), cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss>>10)
	return took
}
