//go:build linux

package clients

import (
	"bufio"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// pythonWatch is a run of testdata/watch.py.
type pythonWatch struct {
	library          string
	watched, written *processes.Member
	valueBytes, puts int
	// stall pauses the watched server during the writes, so that it releases their events at once.
	stall bool
}

func (w pythonWatch) run(t *testing.T, python string) {
	cmd := exec.CommandContext(t.Context(), python, "-B", "testdata/watch.py",
		w.library, w.watched.Client, w.written.Client, t.Name()+"/", fmt.Sprint(w.valueBytes), fmt.Sprint(w.puts))
	cmd.Env = []string{"HOME=" + t.TempDir()} // without a proxy of the environment
	var complaints strings.Builder
	cmd.Stderr = &complaints
	in, err := cmd.StdinPipe()
	check(t, err)
	out, err := cmd.StdoutPipe()
	check(t, err)
	check(t, child.Start(cmd))
	lines := bufio.NewScanner(out)
	stalls := lines.Scan() && w.stall
	if stalls {
		check(t, w.watched.Pause())
	}
	check(t, in.Close())
	lines.Scan()
	if stalls {
		check(t, w.watched.Resume())
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("%v: %s", err, &complaints)
	}
}

func leaderAndFollower(t *testing.T, cluster *processes.Cluster) (leader, follower *processes.Member) {
	store := cluster.Client(t)
	eventually(t, func() error {
		for i, m := range cluster.Members {
			if status, err := store.Status(t.Context(), m.ClientURL()); err == nil && status.Leader == status.Header.MemberId {
				leader = m
				follower = cluster.Members[(i+1)%len(cluster.Members)]
				return nil
			}
		}
		return errors.New("no member leads")
	})
	return leader, follower
}

func TestPythonClientsGetEveryEvent(t *testing.T) {
	python := binary(t, "HAWSER_PYTHON")
	cluster := startHawser(t, 3)
	proxy, err := cluster.StartProxy(t.Context(), memoryFlag)
	check(t, err)
	for _, library := range []string{"etcd3gw", "etcd3"} {
		for _, server := range []string{"member", "proxy"} {
			for name, w := range map[string]pythonWatch{
				"small":   {valueBytes: 600, puts: 20},
				"stalled": {valueBytes: 200_000, puts: 11, stall: true},
			} {
				t.Run(library+"/"+server+"/"+name, func(t *testing.T) {
					w.library = library
					w.written, w.watched = leaderAndFollower(t, cluster)
					if server == "proxy" {
						w.watched = proxy
					}
					w.run(t, python)
				})
			}
		}
	}
}
