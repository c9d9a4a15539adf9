package crash

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/runbook"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// operator types commands of the manual against one member.
type operator struct {
	t        *testing.T
	bin      string
	endpoint string
}

func newOperator(t *testing.T, m *processes.Member) *operator {
	o := &operator{t: t, bin: t.TempDir(), endpoint: m.Client}
	check(t, os.Symlink(compat.ShippedBinary(t), filepath.Join(o.bin, "hawser")))
	check(t, os.Symlink(etcdtools.Etcdctl.Path(t), filepath.Join(o.bin, "etcdctl")))
	return o
}

// run repeats a command while it fails with one of the texts, and returns its output.
func (o *operator) run(command string, notYet ...string) (output string) {
	o.t.Helper()
	if runbook.Address.MatchString(strings.ReplaceAll(command, "127.0.0.1:", "")) {
		o.t.Fatalf("%s: reserve a port for its address in this test", command)
	}
	command, _, _ = strings.Cut(command, "#")
	script := fmt.Sprintf("%s --endpoints %s --command-timeout %s --dial-timeout %[3]s", strings.TrimSpace(command), o.endpoint, tooLong)
	await(o.t, command, func() bool {
		var stdout, stderr strings.Builder
		cmd := runbook.Command(within(o.t), o.bin, script)
		cmd.Env = []string{"PATH=" + o.bin}
		cmd.Stdout, cmd.Stderr = &stdout, &stderr
		err := child.Run(cmd)
		output = stdout.String()
		for _, text := range notYet {
			if err != nil && strings.Contains(stderr.String(), text) {
				return false
			}
		}
		if err != nil {
			o.t.Fatalf("%s: %v\n%s%s", command, err, output, &stderr)
		}
		return true
	})
	return output
}

// find returns the first group of a pattern that the output must match.
func (o *operator) find(output, pattern string) string {
	o.t.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(output)
	if m == nil {
		o.t.Fatalf("no %s in:\n%s", pattern, output)
	}
	return m[1]
}

// TestReplaceANodeAsTheManualSays runs the commands of docs/operations.md, with reserved ports in
// place of the documented address.
func TestReplaceANodeAsTheManualSays(t *testing.T) {
	t.Parallel()
	_, section, _ := strings.Cut(readText(t, "../../../docs/operations.md"), "### Replace a node\n")
	section, _, _ = strings.Cut(section, "\n#")
	commands := readmeCommands(section)
	next := func(prefix string, replace ...string) string {
		t.Helper()
		if len(commands) == 0 || !strings.HasPrefix(commands[0].script, prefix) {
			t.Fatalf("the manual continues with %q and not with %s; update this test", commands, prefix)
		}
		script := commands[0].script
		commands = commands[1:]
		return strings.NewReplacer(replace...).Replace(script)
	}

	c := processes.Run(t, processes.Options{Binary: compat.ShippedBinary(t), Dir: testcluster.Dir(t)})
	n1, n2, n3 := c.Members[0], c.Members[1], c.Members[2]
	o := newOperator(t, n1)
	o.run("hawser range split m")
	o.run("etcdctl put a 1")
	o.run("etcdctl put z 2")
	n3.Kill()
	check(t, n3.Wipe())

	const unhealthy, electing = "unhealthy cluster", "leader"
	o.run("etcdctl get a", electing)
	o.run(next("hawser node remove"), unhealthy)
	added := o.run(next("etcdctl member add", "https://10.0.0.3:2380", "http://"+n3.Peer), unhealthy)
	id := o.find(added, `Member +(\w+) added`)

	listJobs := next("hawser job list")
	o.find(o.run(listJobs), `^KIND +NODE +NAME +STATE +PROGRESS +ID +DETAIL\n(replicate) +`+id+` +- +node-not-started +0/3 +- +-\n$`)
	var list struct {
		Jobs []map[string]json.RawMessage `json:"jobs"`
	}
	check(t, json.Unmarshal([]byte(o.run("hawser job list --output json")), &list))
	var number uint64
	check(t, second(fmt.Sscanf(id, "%x", &number)))
	want := fmt.Sprintf(`[map[groups_done:0 groups_total:3 kind:"replicate" node_id:%d node_name:"" state:"node-not-started"]]`, number)
	if got := fmt.Sprintf("%s", list.Jobs); got != want {
		t.Errorf("jobs as JSON: %s, want %s", got, want)
	}

	n3.Flags = []string{"--initial-cluster-state", "existing", "--initial-cluster", o.find(added, `ETCD_INITIAL_CLUSTER="(.*)"`)}
	check(t, n3.Start())
	await(t, "the job to finish", func() bool {
		check(t, c.Ended())
		return !strings.Contains(o.run(listJobs), id)
	})
	o.find(o.run("hawser job list --output json"), `("jobs": ?\[\])`)
	o.run(next("etcdctl member promote", "NEW_ID", id), "in sync with leader")
	if len(commands) > 0 {
		t.Errorf("the manual continues with %q; update this test", commands)
	}

	// The new member now carries the quorum together with n1.
	o.find(o.run("etcdctl member list"), `(?m)^(`+id+`), started, n3, .*, false$`)
	n2.Kill()
	o.endpoint = n3.Client
	o.run("etcdctl put n 3", "not supported for learner", electing, "timed out")
	if got := o.run("etcdctl get a zz --print-value-only", electing); got != "1\n3\n2\n" {
		t.Errorf("values on the new member: %q", got)
	}
}
