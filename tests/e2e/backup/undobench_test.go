package backup

import (
	"flag"
	"fmt"
	"os/exec"
	"strings"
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
	hawser string
	member *processes.Member
	client *clientv3.Client
}

// BenchmarkUndo brings back one large delete in each way, and compares the undos with a prefix restore.
func BenchmarkUndo(b *testing.B) {
	u, backups := &undoBench{B: b, hawser: compat.HawserBinary(b)}, b.TempDir()
	u.member = processes.Run(b, processes.Options{Binary: u.hawser, Dir: testcluster.Dir(b), Members: 1}).Members[0]
	u.client = dial(b, u.member.Client, "")
	u.fill()
	small := must(u.client.Put(b.Context(), "/app/000000007", "bad"))(b).Header.Revision
	u.measure("undo of one put", fmt.Sprint("undo --prefix /app/ --yes --revision ", small))
	run(b, u.hawser, "backup", "create", backups, "--endpoints", u.member.Client)
	undo := fmt.Sprintf("undo --prefix /app/ --yes --to %d --backups %s", small+1, backups)

	mistake := u.deleteAll()
	u.measure("changes", fmt.Sprintf("changes /app/ --since %d --until %d", mistake-1, mistake))
	fromCluster := u.bringBack("undo from the cluster", undo)
	u.compact(u.deleteAll())
	restore := u.bringBack("prefix restore", "backup restore --prefix /app/ "+backups)
	u.compact(u.deleteAll())
	fromBackup := u.bringBack("undo from the backup", undo)
	b.ReportMetric(fromCluster.Seconds()/restore.Seconds(), "cluster-undo/restore")
	b.ReportMetric(fromBackup.Seconds()/restore.Seconds(), "backup-undo/restore")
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
func (u *undoBench) deleteAll() (revision int64) {
	deleted := must(u.client.Delete(u.Context(), "/app/", clientv3.WithPrefix()))(u.B)
	run(u.B, u.hawser, "history", fmt.Sprintf("/app/%09d", *undoKeys-1), "--limit", "1", "--command-timeout", "10m", "--endpoints", u.member.Client)
	return deleted.Header.Revision
}

func (u *undoBench) compact(revision int64) {
	must(u.client.Compact(u.Context(), revision, clientv3.WithCompactPhysical()))(u.B)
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
