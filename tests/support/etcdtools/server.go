package etcdtools

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// Running is a server process that a test started.
type Running struct {
	*child.Process
	// Endpoint is the client address as host:port.
	Endpoint string

	log  child.Log
	stop sync.Once
	// logBeforeStop is the tail of the log when Stop was called.
	logBeforeStop string
}

// readyWithin bounds the time a server may take until it is ready.
const readyWithin = 60 * time.Second

// StartEtcd starts a real one-member etcd on loopback ports chosen by the system, with its data in a temporary directory, and
// waits until it serves. extraFlags are appended to the command line. The server is stopped at the end of the test.
//
// It runs without fsync: what these tests ask etcd is what it answers, never what survives.
func StartEtcd(t testing.TB, extraFlags ...string) *Running {
	t.Helper()
	binary := Server.Path(t)
	return StartServer(t, func(client string) *exec.Cmd {
		peer := ports.Loopback(t)
		args := append([]string{
			"--data-dir", t.TempDir(),
			"--listen-client-urls", "http://" + client, "--advertise-client-urls", "http://" + client,
			"--listen-peer-urls", "http://" + peer, "--initial-advertise-peer-urls", "http://" + peer,
			"--initial-cluster", "default=http://" + peer,
			"--unsafe-no-fsync", "--log-level", "error",
		}, extraFlags...)
		return exec.Command(binary, args...)
	})
}

// StartServer starts the server that command makes for a client address (host:port), waits until GET /readyz on that address
// answers 200, and stops the server with SIGTERM at the end of the test.
// If the test fails, the tail of the server's log is printed.
func StartServer(t testing.TB, command func(clientAddress string) *exec.Cmd) *Running {
	t.Helper()
	address := ports.Loopback(t)
	server := &Running{Endpoint: address}
	cmd := command(address)
	cmd.Stdout, cmd.Stderr = &server.log, &server.log
	cmd.Env = withoutEtcdVariables(os.Environ())
	var err error
	if server.Process, err = child.Supervise(cmd); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		server.Stop()
		if log := server.logBeforeStop; t.Failed() && log != "" {
			t.Logf("log of %s on %s before it was stopped:\n%s", cmd.Path, address, log)
		}
	})
	if err := server.waitReady(t.Context()); err != nil {
		t.Fatalf("the server did not start: %v", err)
	}
	return server
}

// Stop ends the server with SIGTERM, and with SIGKILL if it takes longer than 20 seconds, and waits for its end. It may be called again.
func (r *Running) Stop() {
	r.stop.Do(func() {
		r.logBeforeStop = cutLines(r.log.Tail(4 << 10))
		if _, trace, panicked := strings.Cut(r.log.String(), "panic"); panicked {
			r.logBeforeStop = cutLines("panic" + trace[:min(len(trace), 4<<10)])
		}
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		if r.Terminate(ctx) != nil {
			r.Kill()
		}
	})
}

// Log returns what the server has written so far; long lines are cut.
func (r *Running) Log() string { return cutLines(r.log.String()) }

func (r *Running) waitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyWithin)
	defer cancel()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	path := "/readyz"
	for {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+r.Endpoint+path, nil)
		if err != nil {
			return err
		}
		response, err := http.DefaultClient.Do(request)
		if err == nil {
			response.Body.Close()
			if response.StatusCode == http.StatusOK {
				return nil
			}
			if response.StatusCode == http.StatusNotFound {
				path = "/health" // Old versions of etcd have no other check.
			}
		}
		select {
		case <-tick.C:
		case <-r.Exited():
			return fmt.Errorf("it ended before it was ready")
		case <-ctx.Done():
			return fmt.Errorf("not ready within %s", readyWithin)
		}
	}
}

// withoutEtcdVariables drops what would configure a server behind the test's back.
func withoutEtcdVariables(env []string) []string {
	var kept []string
	for _, v := range env {
		if !strings.HasPrefix(v, "ETCD_") && !strings.HasPrefix(v, "ETCDCTL_") {
			kept = append(kept, v)
		}
	}
	return kept
}

// maxLogLine bounds a line of a log in a test's report.
const maxLogLine = 1000

func cutLines(log string) string {
	var cut strings.Builder
	for line := range strings.Lines(log) {
		if len(line) > maxLogLine {
			line = fmt.Sprintf("%s...(%d bytes)\n", line[:maxLogLine], len(line))
		}
		cut.WriteString(line)
	}
	return cut.String()
}
