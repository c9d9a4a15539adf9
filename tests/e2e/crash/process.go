package crash

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// tooLong bounds every wait: a machine that is busy with other things does not
// reach it, a server that hangs does.
const tooLong = 2 * time.Minute

// process is one run of the hawser binary.
type process struct {
	*child.Process
	log     child.Log
	begun   time.Time
	started chan struct{} // closed at the line "starting hawser"
	ready   chan struct{} // closed when it serves; address is set then
	address string
	readyIn time.Duration
}

// logLine is what the tests read of a line of the server's log.
type logLine struct {
	Msg     string `json:"msg"`
	Address string `json:"address"`
}

// launch starts the binary on a data directory, on a port that the system
// chooses, and returns at once.
func launch(tb testing.TB, dir string, flags ...string) *process {
	tb.Helper()
	return launchBinary(tb, compat.HawserBinary(tb), dir, flags...)
}

func launchBinary(tb testing.TB, binary, dir string, flags ...string) *process {
	tb.Helper()
	args := append([]string{
		"--data-dir", dir, "--listen-client-urls", "http://127.0.0.1:0", "--advertise-client-urls", "http://127.0.0.1:0",
	}, flags...)
	return launchCommand(tb, exec.Command(binary, args...))
}

// launchCommand launches what becomes the binary.
func launchCommand(tb testing.TB, cmd *exec.Cmd) *process {
	tb.Helper()
	p := &process{begun: time.Now(), started: make(chan struct{}), ready: make(chan struct{})}
	p.log.OnLine = p.observe
	cmd.Env = append(cmd.Env, child.Environ()...)
	cmd.Stderr = &p.log
	var err error
	if p.Process, err = child.Supervise(cmd); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		p.Kill()
		if tb.Failed() {
			tb.Logf("end of the log of %s:\n%s", p, p.tail(8<<10))
		}
	})
	return p
}

// observe follows the server's start in its log.
func (p *process) observe(line []byte) {
	var l logLine
	if json.Unmarshal(line, &l) != nil {
		return // a panic's trace
	}
	switch l.Msg {
	case "starting hawser":
		close(p.started)
	case "ready to serve client requests":
		p.address, p.readyIn = l.Address, time.Since(p.begun)
		close(p.ready)
	}
}

// start launches the binary and waits until it serves.
func start(tb testing.TB, dir string, flags ...string) *process {
	tb.Helper()
	p := launch(tb, dir, flags...)
	p.awaitReady(tb)
	return p
}

func (p *process) awaitReady(tb testing.TB) {
	tb.Helper()
	select {
	case <-p.ready:
	case <-p.Exited():
		tb.Fatalf("the server ended before it served, exit code %d:\n%s", p.exitCode(), p.tail(8<<10))
	case <-time.After(tooLong):
		tb.Fatalf("the server does not come to serve:\n%s", p.tail(8<<10))
	}
}

// signal sends a signal to the process.
func (p *process) signal(tb testing.TB, sig os.Signal) {
	tb.Helper()
	if err := p.Signal(sig); err != nil {
		tb.Fatal(err)
	}
}

// awaitExit returns the exit code of a process that is about to end; -1 if a
// signal ended it.
func (p *process) awaitExit(tb testing.TB) int {
	tb.Helper()
	select {
	case <-p.Exited():
		return p.exitCode()
	case <-time.After(tooLong):
		tb.Fatalf("the server does not end:\n%s", p.tail(8<<10))
		return 0
	}
}

// awaitFailure wants a process to end by itself with an error that says why: not
// with a panic, whose exit code is another, nor in order.
func (p *process) awaitFailure(tb testing.TB, why string) {
	tb.Helper()
	code, out := p.awaitExit(tb), p.output()
	switch _, message, _ := strings.Cut(out, "\nError: "); {
	case strings.Contains(out, "\npanic: "), strings.Contains(out, "\nfatal error: "), strings.Contains(out, "\ngoroutine "):
		tb.Errorf("it panicked, exit code %d:\n%s", code, p.tail(8<<10))
	case code != 1 || !strings.Contains(message, why):
		tb.Errorf("exit code %d, want 1 and an error that says %q:\n%s", code, why, p.tail(8<<10))
	}
}

func (p *process) exitCode() int { return p.State().ExitCode() }

// stop stops the process as an operator does and wants it to succeed.
func (p *process) stop(tb testing.TB) {
	tb.Helper()
	p.signal(tb, syscall.SIGTERM)
	if code := p.awaitExit(tb); code != 0 {
		tb.Fatalf("SIGTERM: exit code %d\n%s", code, p.tail(8<<10))
	}
}

// output is what the process has written so far.
func (p *process) output() string { return p.log.String() }

func (p *process) tail(n int) string { return p.log.Tail(n) }

// endpoint is where clients find the server, over all its processes.
type endpoint struct {
	address atomic.Pointer[string]
	// elsewhere connects to what is no single server. May be nil.
	elsewhere func(context.Context) (net.Conn, error)
}

// set makes a process the one that clients connect to; nil: there is none.
func (e *endpoint) set(p *process) {
	if p == nil {
		e.address.Store(nil)
		return
	}
	e.address.Store(&p.address)
}

// dial connects to the server of this moment.
func (e *endpoint) dial(ctx context.Context, _ string) (net.Conn, error) {
	if e.elsewhere != nil {
		return e.elsewhere(ctx)
	}
	address := e.address.Load()
	if address == nil {
		return nil, errors.New("the server is down")
	}
	var d net.Dialer
	return d.DialContext(ctx, "tcp", *address)
}

// dialOptions make a client that finds the server again soon.
func (e *endpoint) dialOptions() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithContextDialer(e.dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 2 * time.Millisecond, Multiplier: 1.5, MaxDelay: 20 * time.Millisecond},
			MinConnectTimeout: 5 * time.Second,
		}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64 << 20)),
	}
}

// conn is a connection of its own, closed with the test.
func (e *endpoint) conn(tb testing.TB) *grpc.ClientConn {
	tb.Helper()
	c, err := grpc.NewClient("passthrough:///hawser", deadline.DialOptions(tb, e.dialOptions()...)...)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = c.Close() }) // nothing is under way
	return c
}

// client is etcd's client, as users have it.
func (e *endpoint) client(tb testing.TB) *clientv3.Client {
	tb.Helper()
	c, err := clientv3.New(clientv3.Config{
		Endpoints: []string{"http://hawser"}, DialOptions: deadline.DialOptions(tb, e.dialOptions()...), Logger: zap.NewNop(),
	})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = c.Close() }) // it may be closed already
	return c
}

// at is the endpoint of one address.
func at(address string) *endpoint {
	e := new(endpoint)
	e.address.Store(&address)
	return e
}

// await waits until cond holds; what says what for.
func await(tb testing.TB, what string, cond func() bool) {
	tb.Helper()
	limit := time.NewTimer(tooLong)
	defer limit.Stop()
	again := time.NewTicker(time.Millisecond)
	defer again.Stop()
	for pause := time.Millisecond; !cond(); pause = min(pause+pause/4, 50*time.Millisecond) { // Some conditions are costly.
		again.Reset(pause)
		select {
		case <-again.C:
		case <-limit.C:
			tb.Fatalf("waited too long: %s", what)
		}
	}
}

// within bounds a call.
func within(tb testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), tooLong)
	tb.Cleanup(cancel)
	return ctx
}

func (p *process) String() string { return fmt.Sprintf("process %d", p.Pid()) }
