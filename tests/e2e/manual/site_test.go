package manual

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/runbook"
)

// hangLimit bounds one command, and the repetitions of one.
const hangLimit = 2 * time.Minute

// guideAddress also takes in what shows that an address names a machine to ssh, or a node or a proxy to `hawser init`.
var guideAddress = regexp.MustCompile(`(@|\b[np]\d=)?10\.0\.\d+\.\d+(:\d+)?`)

// remoteCommands stand in for the programs that reach other machines. Each machine is a directory with its /etc/hawser.
var remoteCommands = map[string]string{
	"rsync": `[[ ${@: -1} =~ ^(root@.*):/etc/hawser(-proxy)?$ ]]; mkdir -p machines; cp -aT "${@: -2:1}" machines/${BASH_REMATCH[1]}`,
	"ssh":   `[[ ${*:2} = "systemctl enable --now "*hawser?(-proxy) ]]; echo "${@: -1}" > machines/$1/enabled`,
}

// site stands in for the operator's shell and the machines of the guides. Their addresses become
// reserved loopback ports, and their directories and the bucket lie in dir.
type site struct {
	t         *testing.T
	dir       string
	addresses map[string]string
	running   map[string]*child.Process
	shell     runbook.Shell
	// hosts has the machines of the nodes that are not where the production guide puts them.
	hosts map[string]string
	// settings are added to the configuration of the nodes that start.
	settings string
}

func newSite(t *testing.T) *site {
	s := &site{t: t, dir: t.TempDir(), addresses: map[string]string{}, running: map[string]*child.Process{}}
	s.shell = runbook.Shell{T: t, Limit: hangLimit, Pause: 200 * time.Millisecond, Exec: func(ctx context.Context, script string) ([]byte, error) {
		var out bytes.Buffer
		cmd := s.command(ctx, script)
		cmd.Stdout, cmd.Stderr = &out, &out
		err := child.Run(cmd)
		return out.Bytes(), err
	}}
	for _, name := range []string{"bucket", "audit-logs"} {
		check(t, os.Mkdir(filepath.Join(s.dir, name), 0o700))
	}
	for name, path := range map[string]string{
		"hawser": compat.ShippedBinary(t), "etcd": etcdtools.Server.Path(t), "etcdctl": etcdtools.Etcdctl.Path(t),
	} {
		check(t, os.Symlink(path, filepath.Join(s.dir, name)))
	}
	for name, script := range remoteCommands {
		check(t, os.WriteFile(filepath.Join(s.dir, name), []byte("#!/bin/bash -e\n"+script), 0o700))
	}
	t.Cleanup(func() {
		for name := range s.running {
			s.kill(name)
			if log, err := os.ReadFile(filepath.Join(s.dir, name+".log")); t.Failed() && err == nil {
				t.Logf("the log of %s ends with:\n%s", name, log[max(0, len(log)-1500):])
			}
		}
	})
	return s
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// localize replaces the addresses and locations in a text of the guides.
func (s *site) localize(text string) string {
	text = strings.ReplaceAll(text, "s3://bucket", s.dir+"/bucket")
	return guideAddress.ReplaceAllStringFunc(text, func(address string) string {
		switch {
		case address[0] == '@':
			return address
		case address[0] == 'n' || address[0] == 'p': // The files name the guide's addresses until a test reads them.
			return address + ",127.0.0.1"
		case !strings.Contains(address, ":"):
			return "127.0.0.1"
		}
		if s.addresses[address] == "" {
			s.addresses[address] = ports.Loopback(s.t)
		}
		return s.addresses[address]
	})
}

func (s *site) read(name string) string {
	text, err := os.ReadFile(filepath.Join(s.dir, name))
	check(s.t, err)
	return string(text)
}

func (s *site) write(name, text string) {
	check(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(s.localize(text)), 0o600))
}

func (s *site) command(ctx context.Context, script string) *exec.Cmd {
	cmd := runbook.Command(ctx, s.dir, s.localize(script))
	cmd.Env = []string{"PATH=" + s.dir + ":" + os.Getenv("PATH"), "ETCDCTL_DIAL_TIMEOUT=30s", "ETCDCTL_COMMAND_TIMEOUT=30s"}
	return cmd
}

func (s *site) run(script, pattern string) string {
	s.t.Helper()
	return s.shell.Run(script, pattern)
}

func (s *site) await(script, pattern string) string {
	s.t.Helper()
	return s.shell.Await(script, s.localize(pattern))
}

// serve runs a server until kill or the end of the test.
func (s *site) serve(name, command string) {
	cmd := s.command(s.t.Context(), "exec "+command+" >> "+name+".log 2>&1")
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	process, err := child.Supervise(cmd)
	check(s.t, err)
	s.running[name] = process
}

// machineOf returns the directory of the machine of a node, such as n1 or standby-n1.
func (s *site) machineOf(name string) string {
	if host, ok := s.hosts[name]; ok {
		return "machines/root@" + host
	}
	i := strings.LastIndex(name, "n")
	return "machines/root@" + map[string]string{"": "10.0.0.", "standby-": "10.0.1.", "own-": "10.0.4."}[name[:i]] + name[i+1:]
}

// start runs nodes from the files on their machines, as the service does if it is enabled.
func (s *site) start(names ...string) {
	for _, name := range names {
		machine := s.machineOf(name)
		s.read(machine + "/enabled")
		config := strings.NewReplacer("/var/lib/hawser", name+".hawser", "/var/log/hawser/audit", "audit-logs/"+name).Replace(s.read(machine + "/hawser.yaml"))
		s.write(machine+"/local.yaml", config+"backup-allowed-urls: s3://bucket\n"+s.settings)
		s.serve(name, "hawser --config-file "+machine+"/local.yaml")
	}
}

// startProxy runs the proxy p1 or p2 from the files on its machine, with the command of the unit that is enabled there.
func (s *site) startProxy(name string) {
	machine := "machines/root@10.0.0.1" + name[1:]
	unit, err := os.ReadFile("../../../packaging/" + strings.TrimSpace(s.read(machine+"/enabled")) + ".service")
	check(s.t, err)
	start := regexp.MustCompile(`ExecStart=/usr/bin/(.*) /etc/hawser-proxy/(.*)`).FindStringSubmatch(string(unit))
	s.write(machine+"/local.yaml", strings.ReplaceAll(s.read(machine+"/"+start[2]), "/var/log/hawser-proxy/audit", "audit-logs/"+name))
	s.serve(name, start[1]+" "+machine+"/local.yaml")
}

func (s *site) kill(names ...string) {
	for _, name := range names {
		s.running[name].Kill()
		delete(s.running, name)
	}
}
