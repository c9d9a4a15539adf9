package upgrade

import (
	"archive/zip"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestForceNewClusterOnDataOfEarlierReleases(t *testing.T) {
	for _, f := range fixtures {
		if f.nodes > placementpb.AutoReplicas {
			continue // No member has all ranges.
		}
		answers, err := os.ReadFile(f.file(".txt"))
		check(t, err)
		_, want, _ := strings.Cut(string(answers), "get at 0: ")
		_, want, _ = strings.Cut(want, "\n")
		want, _, _ = strings.Cut(want, "compacted:")
		for i := range f.nodes {
			name := fmt.Sprint("n", i+1)
			t.Run(f.name()+"-"+name, func(t *testing.T) {
				t.Parallel()
				archive, err := zip.OpenReader(f.file(".zip"))
				check(t, err)
				defer archive.Close()
				dir, client, peer := testcluster.Dir(t), "http://"+ports.Loopback(t), "http://"+ports.Loopback(t)
				check(t, os.CopyFS(dir, archive))
				var log strings.Builder
				cmd := exec.Command(compat.HawserBinary(t), "--force-new-cluster", "--name", name, "--data-dir", name,
					"--initial-cluster", name+"="+peer, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
					"--listen-client-urls", client, "--advertise-client-urls", client, "--heartbeat-interval", "10", "--election-timeout", "100")
				if f.commit == "0397d25" && f.nodes > 1 {
					// No stored auth mark covers the tenant's last write, so that release asks for the flag too.
					cmd.Args = append(cmd.Args, "--allow-exposed-keys")
				}
				cmd.Dir, cmd.Env, cmd.Stderr = dir, []string{}, &log
				check(t, child.Start(cmd))
				defer func() {
					if (&servers{processes: []*exec.Cmd{cmd}}).stop(syscall.SIGKILL); t.Failed() {
						t.Log(&log)
					}
				}()
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				must(t)(connect(t, "", "", client).AuthStatus(ctx))
				c := f.root(t, client)
				all, err := c.Get(ctx, "/", clientv3.WithPrefix())
				check(t, err)
				var got strings.Builder
				for _, kv := range all.Kvs {
					fmt.Fprintf(&got, "  %q=%q create=%d mod=%d version=%d lease=%x\n", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
				}
				if got.String() != want {
					t.Fatalf("got\n%s\nthe release answered\n%s", &got, want)
				}
				must(t)(c.Put(ctx, "/after", "the recovery"))
			})
		}
	}
}
