package crash

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// ruledPrefix lies between the other keys of the test, and ruledEnd is its end.
const ruledPrefix, ruledEnd = "/e/", "/e0"

// holders returns the names of the nodes with a replica of ruledPrefix, and whether each of its ranges has three and no other key.
func (c commandLine) holders() (names []string, settled bool) {
	c.t.Helper()
	var list struct {
		Ranges []struct {
			rangeOutput
			Start, End []byte
		}
	}
	check(c.t, json.Unmarshal([]byte(c.expect(0, "", "range list -o json")), &list))
	nodes := c.status().Nodes
	settled = true
	for _, r := range list.Ranges {
		start, end := string(r.Start), string(r.End)
		if start >= ruledEnd || end != "" && end <= ruledPrefix {
			continue
		}
		settled = settled && len(r.Replicas) == 3 && start >= ruledPrefix && end != "" && end <= ruledEnd
		for _, replica := range r.Replicas {
			if i := slices.IndexFunc(nodes, func(n nodeOutput) bool { return n.ID == replica.NodeID }); i >= 0 {
				names = append(names, nodes[i].Name)
			} else {
				settled = false
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names), settled
}

// awaitRule waits for a healthy cluster in which the prefix has its replicas. Meanwhile no node outside the pool may get one.
func (c commandLine) awaitRule(after, pool string) (holders []string) {
	c.t.Helper()
	c.until("the rule after "+after, func() (settled bool) {
		holders, settled = c.holders()
		if slices.ContainsFunc(holders, func(name string) bool { return !strings.Contains(pool, name) }) {
			c.t.Fatalf("after %s, the prefix is on %v and not within %s", after, holders, pool)
		}
		return settled && c.status().Health == "healthy"
	})
	return holders
}

func TestARuleHoldsThroughTheLifeOfACluster(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	c := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t), Members: 5, Flags: []string{"--replicas=3", "--accept-joins"}})
	cli := commandLine{t, c.Members}
	named := func(name string) *processes.Member {
		return c.Members[slices.IndexFunc(c.Members, func(m *processes.Member) bool { return m.Name == name })]
	}
	start := func(m *processes.Member, flags ...string) {
		m.Flags = append(m.Flags, flags...)
		check(t, m.Start())
		check(t, c.Await(within(t), m))
	}
	const keys = 20
	client := c.Client(t)
	for _, prefix := range []string{"/a/", ruledPrefix, "/z/"} {
		for i := range keys {
			check(t, second(client.Put(within(t), fmt.Sprintf("%s%02d", prefix, i), strings.Repeat("v", 8<<10))))
		}
	}

	const set = "rule set events --prefix " + ruledPrefix + " --require pool=events"
	cli.expect(7, "needs 3 nodes", set)
	check(t, named("n5").Terminate(within(t)))
	start(named("n5"), "--label=pool=events")
	cli.until("a healthy cluster", func() bool { return cli.status().Health == "healthy" })
	for _, name := range []string{"n2", "n3", "n4"} {
		cli.expect(0, "Changed the labels", "node label "+name+" pool=events")
	}
	cli.expect(7, "needs 5 nodes", set+" --replicas 5")
	cli.expect(7, "leaders", set+" --leader zone=nowhere")
	cli.expect(11, "--allow-fewer-failures", set+" --replicas 2")
	cli.expect(11, "--allow-single-copy", set+" --replicas 1 --allow-fewer-failures")
	cli.expect(0, "Without --dry-run, this is refused", set+" --replicas 2 --dry-run")
	if list := cli.expect(0, "default", "rule list"); strings.Contains(list, "events") {
		t.Fatalf("after refusals and a dry run:\n%s", list)
	}

	cli.expect(0, "The ranges obey rule events.", set)
	holders := cli.awaitRule("its creation", "n2 n3 n4 n5")

	cli.expect(0, "", "node drain "+holders[0])
	cli.expect(7, "", "node drain "+holders[1])
	cli.awaitRule("a drain", strings.Replace("n2 n3 n4 n5", holders[0], "", 1))
	cli.expect(0, "", "node undrain "+holders[0])

	cli.expect(0, "", "range split /e/10")
	cli.expect(0, "", "rebalance")
	holders = cli.awaitRule("a rebalance", "n2 n3 n4 n5")

	// Only an operator has given the first holder its label.
	replaced, before := named(holders[0]), cli.status().node(holders[0]).ID
	replaced.Kill()
	check(t, replaced.Wipe())
	start(replaced, "--initial-cluster=", "--initial-cluster-state=existing", "--join="+named("n1").PeerURL())
	cli.awaitRule("a replacement", "n2 n3 n4 n5")
	if list := cli.expect(0, "", "node list"); strings.Count(list, "pool=events") != 4 || cli.status().node(replaced.Name).ID == before {
		t.Fatalf("after the replacement of %x:\n%s", before, list)
	}

	st := cli.status()
	sequencer := named(st.Nodes[slices.IndexFunc(st.Nodes, func(n nodeOutput) bool { return n.ID == st.Sequencer })].Name)
	sequencer.Kill()
	cli.until("another sequencer", func() bool { now := cli.status(); return now.Quorum && now.Sequencer != st.Sequencer })
	start(sequencer)
	cli.awaitRule("a failover", "n2 n3 n4 n5")

	// The label of n5 is in its flags, and stays removed.
	cli.expect(0, "", "node label n1 pool=events")
	cli.expect(0, "", "node label n5 pool-")
	cli.expect(0, "", "node label n4 pool=other")
	cli.expect(7, "needs 3 nodes", "node label n3 pool-")
	check(t, named("n5").Terminate(within(t)))
	start(named("n5"))
	cli.expect(0, "--require pool=events", "rule set events --require pool=events")
	cli.awaitRule("a change of labels", "n1 n2 n3")

	cli.expect(0, "The ranges obey rule events.", "rule set events --replicas 1 --require pool=other --allow-fewer-failures --allow-single-copy")
	cli.until("a healthy cluster with a single copy", func() bool {
		holders, _ := cli.holders()
		return slices.Equal(holders, []string{"n4"}) && cli.status().Health == "healthy"
	})
	cli.expect(0, "The ranges obey rule default.", "rule remove events")
	cli.expect(5, "does not exist", "rule remove events")
	got, err := c.Client(t).Get(within(t), "/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if check(t, err); len(got.Kvs) != 3*keys {
		t.Errorf("%d keys are left of %d", len(got.Kvs), 3*keys)
	}
}
