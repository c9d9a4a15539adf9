package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// latestRelease is the commit of the release from which clusters upgrade node by node.
const latestRelease = "5904cc6"

// exitRefused is the exit code of a command that the state of the cluster forbids.
const exitRefused = 7

// rolling is a cluster under load whose members start whichever binary is installed.
type rolling struct {
	*processes.Cluster
	t         *testing.T
	link      string
	endpoints []string
	load      *load
}

// startQuiet is startRolling without the ranges and the load.
func startQuiet(t *testing.T, binary string, members int, flags ...string) *rolling {
	dir := testcluster.Dir(t)
	r := &rolling{t: t, link: filepath.Join(dir, "hawser")}
	r.install(binary)
	r.Cluster = processes.Run(t, processes.Options{Binary: r.link, Dir: dir, Members: members, Flags: append(flags, "--bcrypt-cost", "4")})
	for _, m := range r.Members {
		r.endpoints = append(r.endpoints, m.ClientURL())
	}
	enableAuth(t, connect(t, "", "", r.endpoints[0]))
	return r
}

func startRolling(t *testing.T, binary string, members int, flags ...string) *rolling {
	r := startQuiet(t, binary, members, flags...)
	r.expect(0, "", "range", "split", "/app/data/1", "/app/data/2", "/app/data/3")
	r.load = startLoad(t, r.endpoints)
	r.load.progress()
	return r
}

func (r *rolling) install(binary string) {
	if err := os.Remove(r.link); !errors.Is(err, fs.ErrNotExist) {
		check(r.t, err)
	}
	check(r.t, os.Symlink(binary, r.link))
}

// replace restarts a member with the binary, as docs/upgrade.md says.
func (r *rolling) replace(m *processes.Member, binary string) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), patience)
	defer cancel()
	if m.Running() {
		check(r.t, m.Terminate(ctx))
	}
	r.install(binary)
	check(r.t, m.Start())
	must(r.t)(connect(r.t, "root", rootPassword, m.ClientURL()).Get(ctx, "/app/", clientv3.WithPrefix(), clientv3.WithCountOnly()))
	r.load.progress()
}

// lead moves the sequencer to the member.
func (r *rolling) lead(m *processes.Member) {
	r.t.Helper()
	ctx := r.t.Context()
	c := connect(r.t, "root", rootPassword, m.ClientURL())
	testcluster.Wait(r.t, func() string { return m.Name + " to run the sequencer" }, func() bool {
		st, err := pb.NewMaintenanceClient(c.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
		check(r.t, err)
		if st.Leader == st.Header.MemberId {
			return true
		}
		for _, endpoint := range r.endpoints {
			_, _ = connect(r.t, "root", rootPassword, endpoint).MoveLeader(ctx, st.Header.MemberId) // only the leader can
		}
		return false
	})
	r.load.progress()
}

// expect runs a command against the first member.
func (r *rolling) expect(code int, text string, args ...string) {
	r.t.Helper()
	if out, got := hawser(r.t, r.endpoints[0], args...); got != code || !strings.Contains(out, text) {
		r.t.Fatalf("hawser %s: exit code %d, want %d and %q:\n%s", strings.Join(args, " "), got, code, text, out)
	}
}

func TestRollingUpgrade(t *testing.T) {
	for _, members := range []int{3, 5} {
		t.Run(fmt.Sprint(members), func(t *testing.T) {
			old, current := releasedBinary(t, latestRelease), compat.HawserBinary(t)
			r := startRolling(t, old, members, "--accept-proxies")
			proxy, err := r.StartProxy(t.Context())
			check(t, err)
			first, last := r.Members[0], r.Members[members-1]
			r.replace(first, current)
			r.lead(last)
			r.expect(exitRefused, fmt.Sprintf("(%q) runs an older release", last.Name), "upgrade", "finish")
			r.lead(first)
			for _, m := range r.Members[1:] {
				r.replace(m, current)
			}
			r.awaitOutput("runs an older release (upgrade or stop it)", "upgrade", "finish")
			r.replace(proxy, current)
			last.Kill()
			r.expect(exitRefused, fmt.Sprintf("(%q) does not answer", last.Name), "upgrade", "finish")
			r.replace(last, current)
			awaitVersion(t, r.endpoints[0], placementpb.MinVersion)
			r.awaitOutput("Run 'hawser upgrade finish'", "cluster", "status")

			r.finish()
			r.load.progress()
			r.expect(0, "already 8", "upgrade", "finish")
			for m, text := range map[*processes.Member]string{last: "newer release", proxy: "upgrade the proxy"} {
				check(t, m.Terminate(t.Context()))
				r.refuses(m, old, text)
				r.replace(m, current)
			}
			r.load.verify(r.endpoints)
		})
	}
}

// Every member runs this release and leads for a while, so each has written what it writes.
func TestRollback(t *testing.T) {
	old, current := releasedBinary(t, latestRelease), compat.HawserBinary(t)
	r := startRolling(t, old, 3)
	// replaceAll kills one member, and stops the others.
	replaceAll := func(binary string) {
		for i, m := range slices.Backward(r.Members) {
			if i == 1 {
				m.Kill()
			}
			r.replace(m, binary)
			r.lead(m)
		}
		for _, endpoint := range r.endpoints {
			compareCounts(t, connect(t, "root", rootPassword, endpoint), "/app/")
		}
	}
	replaceAll(current)
	r.expect(0, "", "range", "split", "/app/data/2/2")
	root := connect(t, "root", rootPassword, r.endpoints...)
	must(t)(root.UserAdd(t.Context(), "added", "while upgraded"))
	must(t)(root.UserGrantRole(t.Context(), "added", "app"))
	must(t)(root.RoleGrantPermission(t.Context(), "app", "/granted", "", clientv3.PermissionType(clientv3.PermRead)))

	replaceAll(old)
	must(t)(connect(t, "added", "while upgraded", r.endpoints...).Get(t.Context(), "/granted"))
	replaceAll(current)
	r.finish()
	r.load.verify(r.endpoints)
}

// compareCounts compares a member's count of a prefix with its keys.
func compareCounts(t *testing.T, c *clientv3.Client, prefix string) {
	t.Helper()
	keys, err := c.Get(t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	check(t, err)
	counted, err := c.Get(t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithRev(keys.Header.Revision))
	if check(t, err); int(counted.Count) != len(keys.Kvs) {
		t.Errorf("%s counts %d of %d keys under %s", c.Endpoints(), counted.Count, len(keys.Kvs), prefix)
	}
}
