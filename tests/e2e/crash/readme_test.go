package crash

import (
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

// readmeTimeout only ends a README command that hangs.
const readmeTimeout = 2 * time.Minute

var hereDocument = regexp.MustCompile(`<<'(\w+)'`)

// readmeCommand is a shell command, with the output that the README shows for it, if any.
type readmeCommand struct{ script, output string }

// readmeCommands returns the commands of all sh and console blocks. In a console block,
// commands start with "$ " and the other lines are their output.
func readmeCommands(text string) (commands []readmeCommand) {
	for language, block := range runbook.Fenced(text, "sh", "console") {
		terminator, continued := "", false
		for line := range strings.Lines(block) {
			script, prompted := strings.CutPrefix(line, "$ ")
			switch last := len(commands) - 1; {
			case terminator != "" || continued:
				commands[last].script += line
			case language == "console" && !prompted:
				commands[last].output += line
			default:
				commands = append(commands, readmeCommand{script: script})
			}
			continued = strings.HasSuffix(line, "\\\n")
			if m := hereDocument.FindStringSubmatch(line); m != nil {
				terminator = m[1] + "\n"
			} else if line == terminator {
				terminator = ""
			}
		}
	}
	return commands
}

// TestReadmeCommandsWork follows the README from top to bottom, on reserved ports in place
// of the documented ones. The binaries are prebuilt, so make targets that only build or
// test get a dry run.
func TestReadmeCommandsWork(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	r := newReadmeRun(t)
	var server, watch *backgroundCommand
	for _, c := range readmeCommands(readText(t, filepath.Join(r.dir, "README.md"))) {
		words := strings.Fields(c.script)
		if len(words) == 0 {
			continue
		}
		switch {
		case strings.HasPrefix(c.script, "make run"):
			server = r.start("make -o build run",
				"ETCD_LISTEN_CLIENT_URLS=http://"+r.clients[0],
				"ETCD_LISTEN_PEER_URLS=http://"+r.peers[0], "ETCD_INITIAL_ADVERTISE_PEER_URLS=http://"+r.peers[0])
			server.await("ready to serve client requests")
		case strings.HasPrefix(c.script, "make cluster"):
			if server == nil {
				t.Fatal("the README no longer starts a server before the cluster; update this test")
			}
			server.interrupt()
			server = r.start("make -o build cluster", "CLIENT_PORTS="+portList(r.clients), "PEER_PORTS="+portList(r.peers))
			server.await("Ctrl-C stops them")
		case strings.HasPrefix(c.script, "hawser --name"):
			r.start(c.script).await("ready to serve client requests")
			r.run("until hawser node list | grep -q 'n4 .* voter'; do sleep 0.1; done")
		case strings.HasPrefix(c.script, "hawser range list"):
			if got := r.run(c.script); !regexp.MustCompile(`n4 .* users\n`).MatchString(got) {
				t.Errorf("the prefix has not spread:\n%s", got)
			}
		case words[0] == "make":
			r.run("make -n " + strings.TrimPrefix(c.script, "make "))
		case strings.HasPrefix(c.script, "etcdctl watch"):
			// etcdctl does not say when its watch is ready, so name the next revision.
			revision := regexp.MustCompile(`"revision":(\d+)`).FindStringSubmatch(r.run("etcdctl get / -w json"))[1]
			watch = r.start(strings.Replace(c.script, "watch", "watch --rev $(("+revision+"+1))", 1))
		case words[0] == "curl":
			if _, err := exec.LookPath("curl"); err != nil {
				t.Log("curl is not installed; its command was not run")
			} else if got := r.run(c.script); !strings.Contains(got, `"kvs"`) {
				t.Errorf("%sreturned no keys: %s", c.script, got)
			}
		default:
			if got := r.run(c.script); c.output != "" && got != c.output {
				t.Errorf("%sprinted:\n%sbut the README shows:\n%s", c.script, got, c.output)
			}
		}
	}
	if watch == nil {
		t.Fatal("the README's tour was not found")
	}
	watch.await("PUT\n/users/000001\nann\nPUT\n/users/100000\nbob\nPUT\n/total\n2\n")
}

// readmeRun is a scratch checkout with prebuilt binaries, and the addresses of its nodes.
type readmeRun struct {
	t              *testing.T
	dir            string
	clients, peers [4]string
}

func newReadmeRun(t *testing.T) *readmeRun {
	r := &readmeRun{t: t, dir: t.TempDir()}
	for i := range r.clients {
		r.clients[i], r.peers[i] = ports.Loopback(t), ports.Loopback(t)
	}
	if err := os.Mkdir(filepath.Join(r.dir, "bin"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, target := range map[string]string{
		"README.md": "../../../README.md", "Makefile": "../../../Makefile", ".ci": "../../../.ci",
		"bin/hawser": compat.ShippedBinary(t), "bin/etcdctl": etcdtools.Etcdctl.Path(t),
	} {
		target, err := filepath.Abs(target)
		if err == nil {
			err = os.Symlink(target, filepath.Join(r.dir, name))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return r
}

func portList(addresses [4]string) string {
	return strings.ReplaceAll(strings.Join(addresses[:], " "), "127.0.0.1:", "")
}

func readText(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// command prepares a script so that it reaches only this run's nodes.
func (r *readmeRun) command(ctx context.Context, script string, env ...string) *exec.Cmd {
	reserved := map[string]string{
		"127.0.0.1:2379": r.clients[0], "127.0.0.1:22379": r.clients[1], "127.0.0.1:32379": r.clients[2],
		"127.0.0.1:2380": r.peers[0], "127.0.0.1:22380": r.peers[1], "127.0.0.1:32380": r.peers[2],
		"127.0.0.1:42379": r.clients[3], "127.0.0.1:42380": r.peers[3],
	}
	script = runbook.Address.ReplaceAllStringFunc(script, func(address string) string {
		if reserved[address] == "" {
			r.t.Fatalf("the README uses %s; reserve a port for it in this test", address)
		}
		return reserved[address]
	})
	cmd := runbook.Command(ctx, r.dir, script)
	cmd.Env = append(env, "PATH="+filepath.Join(r.dir, "bin")+":"+os.Getenv("PATH"))
	if !strings.Contains(script, "--endpoints") { // etcdctl rejects both at once
		cmd.Env = append(cmd.Env, "ETCDCTL_ENDPOINTS="+r.clients[0])
	}
	// As in a terminal, Ctrl-C goes to the process group.
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	cmd.WaitDelay = readmeTimeout
	return cmd
}

// run returns the standard output of a script, which must succeed.
func (r *readmeRun) run(script string) string {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), readmeTimeout)
	defer cancel()
	return runbook.Output(r.t, r.command(ctx, script))
}

// backgroundCommand is a command that the reader leaves running in another terminal.
type backgroundCommand struct {
	t      *testing.T
	log    string
	cancel context.CancelFunc
	exited <-chan struct{}
}

func (r *readmeRun) start(script string, env ...string) *backgroundCommand {
	r.t.Helper()
	log, err := os.CreateTemp(r.dir, "output")
	if err != nil {
		r.t.Fatal(err)
	}
	defer log.Close()
	ctx, cancel := context.WithCancel(r.t.Context())
	b := &backgroundCommand{t: r.t, log: log.Name(), cancel: cancel}
	cmd := r.command(ctx, script, env...)
	cmd.Stdout, cmd.Stderr = log, log
	process, err := child.Supervise(cmd)
	if err != nil {
		r.t.Fatal(err)
	}
	b.exited = process.Exited() // await reports an early exit
	r.t.Cleanup(b.interrupt)
	return b
}

func (b *backgroundCommand) interrupt() {
	b.cancel()
	<-b.exited
}

// await waits until the command has printed text.
func (b *backgroundCommand) await(text string) {
	b.t.Helper()
	poll, deadline := time.NewTicker(20*time.Millisecond), time.After(readmeTimeout)
	defer poll.Stop()
	for !strings.Contains(readText(b.t, b.log), text) {
		select {
		case <-poll.C:
		case <-b.exited:
			b.t.Fatalf("exited before printing %q:\n%s", text, readText(b.t, b.log))
		case <-deadline:
			b.t.Fatalf("did not print %q:\n%s", text, readText(b.t, b.log))
		}
	}
}
