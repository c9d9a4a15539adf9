package crash

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The parts of the commands' JSON that the test reads.
type (
	statusOutput struct {
		Health           string
		Quorum           bool
		Sequencer        uint64 `json:"sequencer_node_id"`
		UnderReplicated  int    `json:"under_replicated_ranges"`
		Unavailable      int    `json:"unavailable_ranges"`
		FailuresSurvived int    `json:"failures_survived"`
		Bytes            *int
		Nodes            []nodeOutput
		Problems         []struct{ Kind, Command string }
		Unknown          []string
	}
	nodeOutput struct {
		ID         uint64
		Name, Zone string
		Draining   bool
		Replicas   int
	}
	rangeOutput struct {
		ID       uint64
		LiveKeys int `json:"live_keys"`
		Replicas []struct {
			NodeID uint64 `json:"node_id"`
		}
	}
)

func (s statusOutput) node(name string) nodeOutput {
	return s.Nodes[slices.IndexFunc(s.Nodes, func(n nodeOutput) bool { return n.Name == name })]
}

// commandLine runs hawser's commands against some members.
type commandLine struct {
	t       *testing.T
	members []*processes.Member
}

// command returns a command that is ready to run.
func (c commandLine) command(command string) *exec.Cmd {
	args := strings.Fields(command)
	if !strings.Contains(command, "--command-timeout") {
		args = append(args, "--command-timeout=30s")
	}
	for _, m := range c.members {
		args = append(args, "--endpoints", m.Client, "--dial-timeout=30s")
	}
	cmd := exec.CommandContext(within(c.t), compat.HawserBinary(c.t), args...)
	cmd.Env = []string{}
	return cmd
}

// expect runs a command, which must end with the exit code and print the text.
func (c commandLine) expect(code int, text, command string) string {
	c.t.Helper()
	var stderr strings.Builder
	cmd := c.command(command)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out)+stderr.String(), text) {
		c.t.Fatalf("hawser %s: %v, want exit code %d and %q:\n%s%s", command, err, code, text, out, &stderr)
	}
	return string(out)
}

func (c commandLine) status() (st statusOutput) {
	c.t.Helper()
	check(c.t, json.Unmarshal([]byte(c.expect(0, "", "cluster status -o json")), &st))
	return st
}

func (c commandLine) ranges() []rangeOutput {
	c.t.Helper()
	var list struct{ Ranges []rangeOutput }
	check(c.t, json.Unmarshal([]byte(c.expect(0, "", "range list -o json")), &list))
	return list.Ranges
}

// until is await for conditions that each cost a process.
func (c commandLine) until(what string, reached func() bool) {
	c.t.Helper()
	pace := time.NewTicker(100 * time.Millisecond)
	defer pace.Stop()
	await(c.t, what, func() bool { <-pace.C; return reached() })
}

// TestClusterGrowsDrainsAndRepairs takes a cluster through its life with the commands alone.
func TestClusterGrowsDrainsAndRepairs(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	c := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t), Flags: []string{"--replicas", "3"}})
	cli := commandLine{t, c.Members}
	client := c.Client(t)

	cli.expect(0, "range-max-bytes=64KiB\nmerge-after=off\n", "cluster set range-max-bytes=64KiB merge-after=off")
	values := make([][]byte, 40)
	for i := range values {
		values[i] = make([]byte, 12<<10)
		rand.Read(values[i])
		check(t, second(client.Put(within(t), fmt.Sprintf("/k/%02d", i), string(values[i]))))
	}
	cli.until("automatic splits", func() bool { return len(cli.ranges()) >= 8 })

	cli.expect(0, "planner=off", "cluster set planner=off")
	cli.expect(2, "range-max-bytes must be", "cluster set planner=on range-max-bytes=1KiB")
	cli.expect(7, "cannot be drained", "node drain n1")
	cli.expect(7, "already has a replica", "range move 1 n1 n2")
	cli.expect(5, "no node n9", "range move 1 n1 n9")
	cli.expect(5, "does not exist", "range move 999 n1 n2")
	cli.expect(5, "no range 999", "range merge 999")
	cli.expect(5, "does not exist", "job cancel move-1")
	cli.expect(0, "planner=off", "cluster get planner")

	n4, err := c.NewMember()
	check(t, err)
	n4.Flags = []string{"--zone", "east"}
	var added *clientv3.MemberAddResponse
	cli.until("a member add", func() bool {
		added, err = client.MemberAdd(within(t), []string{n4.PeerURL()})
		return err == nil
	})
	check(t, n4.Join(added.Members))
	check(t, c.Await(within(t), n4))
	cli.expect(0, "east", "node list")

	// The new node has no replica, and shows the figures of other nodes.
	keys := 0
	for _, r := range (commandLine{t, []*processes.Member{n4}}).ranges() {
		keys += r.LiveKeys
	}
	if keys != len(values) {
		t.Errorf("the ranges have %d keys, want %d", keys, len(values))
	}

	cli.expect(0, "n4", "rebalance --dry-run")
	if n := cli.status().node("n4"); n.Replicas != 0 {
		t.Errorf("after a dry run: %+v", n)
	}
	cli.expect(0, "Moved range 1 from n1 to n4.", "range move 1 n1 n4")
	cli.expect(0, "The cluster is balanced.", "rebalance")
	cli.expect(0, "The plan is empty.", "rebalance --dry-run")
	ranges := cli.ranges()
	if st := cli.status(); st.node("n4").Replicas < len(ranges)/2 || st.FailuresSurvived != 1 {
		t.Errorf("after a rebalance: %+v", st)
	}
	cli.expect(7, "last range", fmt.Sprint("range merge ", ranges[len(ranges)-1].ID))
	cli.expect(0, fmt.Sprintf("Merged range %d into range 1.", ranges[1].ID), "range merge 1")

	cli.expect(0, "Node n1 holds no ranges.", "node drain n1")
	cli.expect(0, "voter,drained", "node list")
	cli.expect(7, "draining", "range move 1 n2 n1")
	cli.expect(0, "", "node undrain n1")
	if n := cli.status().node("n1"); n.Replicas != 0 || n.Draining {
		t.Errorf("after a drain and an undrain: %+v", n)
	}

	// n1 is now the spare node, and every range has a replica on n2.
	c.Members[1].Kill()
	cli.until("a status with the dead node", func() bool { return cli.status().Quorum })
	if st := cli.status(); st.Health != "degraded" || st.UnderReplicated != len(ranges)-1 || st.FailuresSurvived != 0 ||
		st.Problems[0].Command != fmt.Sprintf("hawser node remove %x", st.node("n2").ID) {
		t.Errorf("with a dead node: %+v", st)
	}
	cli.expect(0, "", "cluster set planner=on repair-after=1s")
	cli.until("the repair", func() bool {
		st := cli.status()
		return st.UnderReplicated+st.Unavailable == 0 && st.node("n2").Replicas == 0
	})
	got, err := c.Client(t, c.Members[0]).Get(within(t), "/k/", clientv3.WithPrefix())
	check(t, err)
	if !slices.EqualFunc(got.Kvs, values, func(kv *mvccpb.KeyValue, value []byte) bool { return bytes.Equal(kv.Value, value) }) {
		t.Errorf("%d keys were read, and they are not what was written", len(got.Kvs))
	}

	c.Members[2].Kill()
	n4.Kill()
	const brief = " --command-timeout=600ms"
	cli.until("the loss of the quorum", func() bool { return strings.Contains(cli.expect(0, "", "cluster status"+brief), "no quorum") })
	cli.expect(0, "Size      unknown", "cluster status"+brief)
	cli.expect(0, "repair-after=1s\nplanner=on\nThe sequencer does not answer", "cluster get repair-after planner"+brief)
	cli.members = cli.members[:1]
	cli.expect(3, "may still have changed", "cluster set planner=off"+brief)
	cli.expect(3, "no quorum", "node drain n1"+brief)
}
