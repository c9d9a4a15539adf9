package upgrade

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const miscountedKeys = 6000

// miscount is a cluster that gets the calls which stopped releases up to 0.5.0: ascending puts with
// a page between them, and a delete of all these keys.
type miscount struct {
	rolling
	ctx context.Context
	// before is the revision before the delete.
	before int64
	// countedRight is set if the answer to the delete has the number of its keys.
	countedRight bool
}

// runMiscount makes those calls. Unless it is empty, it splits at a key after the page.
func runMiscount(t *testing.T, binary string, members int, split string) *miscount {
	dir := testcluster.Dir(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	t.Cleanup(cancel)
	m := &miscount{rolling: rolling{t: t, link: filepath.Join(dir, "hawser")}, ctx: ctx}
	m.install(binary)
	m.Cluster = processes.Run(t, processes.Options{Binary: m.link, Dir: dir, Members: members, Flags: []string{"--replicas", "3"}})
	c := m.Client(t, m.Members[0])
	must(t)(c.Put(ctx, "a", "kept"))
	m.fill(c, 0, 500)
	for _, member := range m.Members {
		must(t)(m.Client(t, member).Get(ctx, "k/", clientv3.WithPrefix(), clientv3.WithLimit(1)))
	}
	if split != "" {
		must(t)(adminpb.NewAdminClient(c.ActiveConnection()).SplitRange(ctx, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(split)}}))
	}
	m.fill(c, 500, miscountedKeys)
	deleted, err := c.Delete(ctx, "k/", clientv3.WithPrefix()) // a release may stop before it answers
	m.countedRight = err == nil && deleted.Deleted == miscountedKeys
	return m
}

// provokeMiscount returns a cluster of a release that has counted wrongly. On a busy machine, the same calls
// sometimes give the right count, and it then starts another cluster.
func provokeMiscount(t *testing.T, binary string, members int, split string) *miscount {
	const attempts = 5
	for range attempts {
		m := runMiscount(t, binary, members, split)
		if !m.countedRight {
			return m
		}
		for _, member := range m.Members {
			member.Kill()
		}
	}
	t.Fatalf("the release has counted right %d times", attempts)
	return nil
}

func (m *miscount) fill(c *clientv3.Client, from, to int) {
	for ; from < to; from += 100 {
		var puts []clientv3.Op
		for i := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("k/%04d", from+i), "v"))
		}
		resp, err := c.Txn(m.ctx).Then(puts...).Commit()
		check(m.t, err)
		m.before = resp.Header.Revision
	}
}

// awaitAlarms waits for a number of alarms.
func (m *miscount) awaitAlarms(n int) {
	c := m.Client(m.t)
	testcluster.Wait(m.t, func() string { return fmt.Sprint(n, " alarms") }, func() bool {
		resp, err := c.AlarmList(m.ctx)
		return err == nil && len(resp.Alarms) == n
	})
}

// sequenceOn moves the sequencer to a member. Once that is upgraded, it hears of the others' corrupt
// replicas, and no later failover makes it forget them.
func (m *miscount) sequenceOn(member *processes.Member) {
	var clients []*clientv3.Client
	for _, other := range m.Members {
		clients = append(clients, m.Client(m.t, other))
	}
	testcluster.Wait(m.t, func() string { return member.Name + " to run the sequencer" }, func() bool {
		st, err := clients[0].Status(m.ctx, member.ClientURL())
		if err != nil || st.Leader == st.Header.MemberId {
			return err == nil
		}
		for _, c := range clients {
			_, _ = c.MoveLeader(m.ctx, st.Header.MemberId) // only the leader can
		}
		return false
	})
}

// verify checks that every member is healthy, takes writes, and has carried out the delete.
func (m *miscount) verify() {
	t := m.t
	m.awaitAlarms(0)
	for _, member := range m.Members {
		c := m.Client(t, member)
		events := c.Watch(m.ctx, "k/", clientv3.WithPrefix(), clientv3.WithRev(m.before+1))
		if resp, _ := deadline.ReceiveOK(t, events); len(resp.Events) != miscountedKeys {
			t.Errorf("%s has %d events of the delete: %v", member.Name, len(resp.Events), resp.Err())
		}
		must(t)(c.Put(m.ctx, "z", member.Name))
		left, err := c.Get(m.ctx, "a", clientv3.WithFromKey(), clientv3.WithLimit(1))
		if check(t, err); left.Count != 2 || string(left.Kvs[0].Value) != "kept" {
			t.Errorf("%s has %d keys from %v on, want a and z", member.Name, left.Count, left.Kvs)
		}
		testcluster.Wait(t, func() string { return member.Name + " to be healthy" }, func() bool {
			status, _, _ := member.Get(m.ctx, "/health")
			return status == http.StatusOK
		})
	}
}

func TestDeleteAfterAPageAndAscendingPuts(t *testing.T) {
	t.Parallel()
	runMiscount(t, compat.ShippedBinary(t), 3, "").verify()
}

func TestUpgradeRescuesAClusterThatAWrongCountStopped(t *testing.T) {
	for _, from := range releases {
		if from.version > version4Release.version {
			break // later releases count right
		}
		for _, layout := range []struct {
			members int
			split   string
		}{{1, ""}, {3, ""}, {3, "k/08"}, {5, ""}} {
			t.Run(fmt.Sprintf("%s-%d-split=%t", from.commit, layout.members, layout.split != ""), func(t *testing.T) {
				m := provokeMiscount(t, releasedBinary(t, from.commit), layout.members, layout.split)
				stopped := min(layout.members, 3)
				m.awaitAlarms(stopped)
				if _, err := m.Client(t).Get(m.ctx, "k/5999"); !errors.Is(err, rpctypes.ErrCorrupt) {
					t.Fatalf("the release has not stopped: %v", err)
				}
				m.install(compat.ShippedBinary(t))
				for _, member := range m.Members {
					if stopped > 0 && strings.Contains(member.Log(1<<20), "counted") {
						stopped--
					}
					if stopped == 1 && from.version >= placementpb.Version2 {
						stopped = 0 // the planner replaces the last replica once the others serve
					}
					member.Kill()
					check(t, member.Start())
					m.sequenceOn(m.Members[0])
					m.awaitAlarms(stopped)
				}
				m.verify()
			})
		}
	}
}
