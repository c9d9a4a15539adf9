package compat

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The manual says that etcd shares this limit of a recovery. The simulation's TestRecoveryCannotSeeAnOldDiskBesideALaggingOne
// has the same steps.
func TestEtcdLosesAWriteWhenAnOldDiskCompletesAMajority(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, snapshot := t.TempDir(), t.TempDir()
	c := processes.Run(t, processes.Options{Binary: etcdtools.Server.Path(t), Dir: dir})
	copied, lagging, lost := c.Members[0], c.Members[1], c.Members[2]
	client := c.Client(t, copied)
	put := func(key string) {
		testcluster.Wait(t, func() string { return "the put of " + key }, func() bool {
			_, err := client.Put(t.Context(), key, "")
			return err == nil
		})
	}
	put("before")
	copied.Kill()
	must(os.CopyFS(snapshot, os.DirFS(filepath.Join(dir, copied.Name))))
	lagging.Kill()
	must(copied.Start())
	put("after")
	copied.Kill()
	lost.Kill()

	must(copied.Wipe())
	must(os.CopyFS(filepath.Join(dir, copied.Name), os.DirFS(snapshot)))
	must(copied.Start())
	must(lagging.Start())
	must(c.Await(t.Context(), copied, lagging))
	for key, want := range map[string]int64{"before": 1, "after": 0} {
		resp, err := c.Client(t, lagging).Get(t.Context(), key)
		must(err)
		if resp.Count != want {
			t.Errorf("etcd has %d keys %q, want %d", resp.Count, key, want)
		}
	}
}
