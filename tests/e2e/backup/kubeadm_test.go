package backup

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// kubeadmCopy is CopyDir of kubeadm 1.34. The target exists, so the copy becomes a subdirectory of it.
func kubeadmCopy(from, to string) error { return exec.Command("cp", "-r", from, to).Run() }

// keepPutting writes new keys until stop is called. It returns the number of acknowledged ones.
func keepPutting(t *testing.T, c *clientv3.Client) (acknowledged *atomic.Int64, stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	acknowledged = new(atomic.Int64)
	var writer sync.WaitGroup
	writer.Go(func() {
		value := string(testcluster.Incompressible(16 << 10))
		for ctx.Err() == nil {
			if _, err := c.Put(ctx, fmt.Sprint("/k/", acknowledged.Load()), value); err == nil {
				acknowledged.Add(1)
			}
		}
	})
	return acknowledged, func() {
		cancel()
		writer.Wait()
	}
}

// kubeadm copies the directory of the running member before an upgrade, and copies that back if the upgrade fails.
func TestRollbackOfKubeadmLosesNothing(t *testing.T) {
	for _, running := range []bool{true, false} {
		t.Run(fmt.Sprint("running=", running), func(t *testing.T) {
			t.Parallel()
			dir := testcluster.Dir(t)
			// Small memtables make the engine replace its files during the copy.
			cluster := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: dir, Members: 1, Flags: []string{"--engine-memtable-bytes", "1048576"}})
			m := cluster.Members[0]
			data, backup := filepath.Join(dir, m.Name), filepath.Join(dir, "kubeadm-backup-etcd-2027-01-05-12-00-00")
			acknowledged, stop := keepPutting(t, cluster.Client(t, m))
			defer stop()
			advance := func() int64 {
				want := acknowledged.Load() + 150
				testcluster.Wait(t, func() string { return "more puts" }, func() bool { return acknowledged.Load() >= want })
				return want
			}

			beforeCopy := advance()
			// If a file vanishes meanwhile, kubeadm gives up before it has changed anything.
			testcluster.Wait(t, func() string { return "a copy" }, func() bool {
				check(t, os.RemoveAll(backup))
				check(t, os.Mkdir(backup, 0o700))
				return kubeadmCopy(data, backup) == nil
			})
			advance()
			if !running {
				m.Kill()
			}
			check(t, kubeadmCopy(backup, data))
			if running {
				advance()
			}
			stop()
			m.Kill()
			check(t, m.Start())
			check(t, cluster.Await(t.Context(), m))
			if left := must(cluster.Client(t, m).Get(t.Context(), "/k/", clientv3.WithPrefix()))(t); int64(len(left.Kvs)) < acknowledged.Load() {
				t.Errorf("%d of %d keys are left", len(left.Kvs), acknowledged.Load())
			}

			// kubeadm's error names the copy, so an operator may use it. A torn one must be rejected.
			plan, err := datadir.PlanRecovery(t.Context(), datadir.Local(filepath.Join(data, filepath.Base(backup), m.Name)), recovery.Options{})
			if err != nil {
				t.Log("the copy is rejected:", err)
				return
			}
			defer plan.Close()
			if plan.Check() == nil && plan.Keys < beforeCopy {
				t.Errorf("the copy has %d of the %d keys from before it began", plan.Keys, beforeCopy)
			}
		})
	}
}
