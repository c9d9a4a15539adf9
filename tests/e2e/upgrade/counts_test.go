package upgrade

import (
	"fmt"
	"math"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// compareCounts compares a member's count of a prefix with its keys, and returns their number.
func compareCounts(t *testing.T, c *clientv3.Client, prefix string) int {
	t.Helper()
	keys, err := c.Get(t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	check(t, err)
	counted, err := c.Get(t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithRev(keys.Header.Revision))
	if check(t, err); int(counted.Count) != len(keys.Kvs) {
		t.Errorf("%s counts %d of %d keys under %s", c.Endpoints(), counted.Count, len(keys.Kvs), prefix)
	}
	return len(keys.Kvs)
}

// Each release ignores the other's stored counts. With one range and crashes, only its creations and
// deletions show that an earlier release has run.
func TestCountsFollowUpgradesAndRollbacks(t *testing.T) {
	for _, to := range releases {
		t.Run(to.commit, func(t *testing.T) {
			old, current, dir := releasedBinary(t, to.commit), compat.ShippedBinary(t), testcluster.Dir(t)
			m := &miscount{rolling: rolling{t: t, link: filepath.Join(dir, "hawser")}, ctx: t.Context()}
			m.install(old)
			m.Cluster = processes.Run(t, processes.Options{Binary: m.link, Dir: dir, Members: 1})
			member, live := m.Members[0], 0
			for i, next := range []struct {
				binary string
				crash  bool
			}{{current, true}, {old, true}, {current, true}, {current, true}, {old, false}, {current, false}} {
				c := m.Client(t, member)
				m.fill(c, 1500*i, 1500*(i+1))
				deleted, err := c.Delete(m.ctx, fmt.Sprintf("k/%04d", 1500*i+100), clientv3.WithRange(fmt.Sprintf("k/%04d", 1500*i+200)))
				check(t, err)
				live += 1500 - int(deleted.Deleted)
				// An entry that Raft applies again would be counted again. This sync makes its batch durable.
				must(t)(c.Put(m.ctx, "synced", ""))
				if next.crash {
					member.Kill()
				} else {
					check(t, member.Terminate(m.ctx))
				}
				m.install(next.binary)
				check(t, member.Start())
				if n := compareCounts(t, m.Client(t, member), "k/"); n != live {
					t.Fatalf("start %d: %d keys, want %d", i, n, live)
				}
			}
		})
	}
}

func TestRollbackAfterASnapshot(t *testing.T) {
	for _, to := range []release{version4Release, version5Release, version6Release} {
		t.Run(to.commit, func(t *testing.T) { rollBackAfterASnapshot(t, to) })
	}
}

func rollBackAfterASnapshot(t *testing.T, to release) {
	old, current := releasedBinary(t, to.commit), compat.HawserBinary(t)
	r := startRolling(t, old, 3)
	// replaceAll kills every other member, and stops the rest.
	replaceAll := func(binary string) {
		for i, m := range r.Members {
			if i%2 == 1 {
				m.Kill()
			}
			r.replace(m, binary)
		}
		for _, m := range r.Members {
			compareCounts(t, connect(t, "root", rootPassword, m.ClientURL()), "/app/")
		}
	}
	replaceAll(current)

	joining, err := r.NewMember()
	check(t, err)
	added, err := connect(t, "root", rootPassword, r.endpoints...).MemberAdd(t.Context(), []string{joining.PeerURL()})
	check(t, err)
	check(t, joining.Join(added.Members))
	testcluster.Wait(t, func() string { return "a move to the new member" }, func() bool {
		_, _ = hawser(t, r.endpoints[0], "range", "move", "2", r.Members[0].Name, joining.Name) // refused until it serves
		return strings.Contains(joining.Log(math.MaxInt), "installed a snapshot")
	})
	r.load.progress()

	replaceAll(old)
	replaceAll(current)
	r.load.verify(append(r.endpoints, joining.ClientURL()))
}
