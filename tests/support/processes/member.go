package processes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/tests/support/child"
)

// Member is a server of a cluster, over all its processes. Its methods may be called
// side by side with those of other members.
type Member struct {
	Name string
	// Client and Peer are where it listens: host:port, the same for all its processes.
	Client, Peer string
	// PeerTLS starts as Options.PeerTLS, and Flags follow Options.Flags. A change of either applies
	// to the next process.
	PeerTLS bool
	Flags   []string

	cluster *Cluster
	// proxyArgs is the command line of a standalone proxy, nil for a member.
	proxyArgs []string
	// behindForwarder is where the process listens for peers if a forwarder is at Peer.
	behindForwarder string
	// place is its number in the cluster's network.
	place int

	mu      sync.Mutex
	process *child.Process // the last one
}

func (m *Member) current() *child.Process {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.process
}

// Running says whether the member has a process; a paused one counts.
func (m *Member) Running() bool {
	p := m.current()
	return p != nil && p.Running()
}

// Start starts a process for the member, and does not wait until it serves.
func (m *Member) Start() error {
	if m.Running() {
		return fmt.Errorf("%s runs already", m.Name)
	}
	args, err := m.commandLine()
	if err != nil {
		return err
	}
	log, err := os.OpenFile(m.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }() // the process has its own
	cmd := exec.Command(m.cluster.opt.Binary, args...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = child.Environ()
	stopForwarding, err := m.forward()
	if err != nil {
		return fmt.Errorf("start %s: %w", m.Name, err)
	}
	p, err := child.SuperviseWith(cmd, child.Hooks{
		Enter:   func() error { return m.cluster.opt.Network.enter(m.place) },
		Cleanup: func(*os.ProcessState, bool) { stopForwarding() },
	})
	if err != nil {
		stopForwarding()
		return fmt.Errorf("%s: %w", m.Name, err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.process = p
	return nil
}

func (m *Member) args() []string {
	var all []string
	for _, other := range m.cluster.Members {
		all = append(all, other.Name+"="+other.PeerURL())
	}
	return slices.Concat([]string{
		"--name", m.Name, "--data-dir", m.dataDir(),
		"--initial-cluster", strings.Join(all, ","), "--initial-cluster-token", m.cluster.token, "--initial-cluster-state", "new",
		"--listen-peer-urls", m.listenPeerURL(), "--initial-advertise-peer-urls", m.PeerURL(),
		"--listen-client-urls", m.ClientURL(), "--advertise-client-urls", m.ClientURL(),
	}, m.cluster.opt.Flags, m.Flags)
}

// ClientURL is where clients reach the member, PeerURL where other members do.
func (m *Member) ClientURL() string { return scheme(m.cluster.opt.ClientTLS != nil) + m.Client }

// PeerURL is described at ClientURL.
func (m *Member) PeerURL() string { return scheme(m.PeerTLS) + m.Peer }

func scheme(secure bool) string {
	if secure {
		return "https://"
	}
	return "http://"
}

func (m *Member) dataDir() string { return filepath.Join(m.cluster.opt.Dir, m.Name) }
func (m *Member) logFile() string { return m.dataDir() + ".log" }

// Pid is the id of the last process.
func (m *Member) Pid() int { return m.current().Pid() }

func (m *Member) signal(sig os.Signal) error {
	p := m.current()
	if p == nil {
		return fmt.Errorf("%s has no process", m.Name)
	}
	return p.Signal(sig)
}

// Kill ends the process as kill -9 does, also a paused one, and waits for its end.
func (m *Member) Kill() {
	if p := m.current(); p != nil {
		p.Kill()
	}
}

// Terminate stops the process with SIGTERM, as operators do. It is an error if it does
// not end before the context does, or fails.
func (m *Member) Terminate(ctx context.Context) error {
	p := m.current()
	if p == nil {
		return fmt.Errorf("%s has no process", m.Name)
	}
	if err := p.Terminate(ctx); err != nil {
		return fmt.Errorf("terminate %s: %w", m.Name, err)
	}
	return nil
}

// Pause makes the process stand still, with its connections open, until Resume.
func (m *Member) Pause() error { return m.signal(syscall.SIGSTOP) }

// Resume lets a paused process go on.
func (m *Member) Resume() error { return m.signal(syscall.SIGCONT) }

// Wipe removes all data of a member that does not run.
func (m *Member) Wipe() error {
	if m.Running() {
		return fmt.Errorf("%s runs", m.Name)
	}
	return os.RemoveAll(m.dataDir())
}

// Log returns at most the last n bytes that the member's processes have written.
func (m *Member) Log(n int) string {
	text, err := os.ReadFile(m.logFile())
	if err != nil {
		return err.Error()
	}
	return string(text[max(0, len(text)-n):])
}

// Dial connects to the member as a client.
func (m *Member) Dial(ctx context.Context) (net.Conn, error) {
	return m.cluster.opt.Network.dial(ctx, m.Client)
}

// DialOptions make a gRPC client of the member that finds it again soon.
func (m *Member) DialOptions() []grpc.DialOption {
	protection := insecure.NewCredentials()
	if c := m.cluster.opt.ClientTLS; c != nil {
		protection = credentials.NewTLS(c.Clone())
	}
	return []grpc.DialOption{
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return m.Dial(ctx) }),
		grpc.WithTransportCredentials(protection),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 2 * time.Millisecond, Multiplier: 1.5, MaxDelay: 50 * time.Millisecond},
			MinConnectTimeout: 5 * time.Second,
		}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1 << 30)),
	}
}

// Conn returns a connection to the member, which the caller closes.
func (m *Member) Conn() (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+m.Client, append(m.DialOptions(), m.cluster.guard...)...)
}

// awaitServing waits until the member answers a linearizable read.
func (m *Member) awaitServing(ctx context.Context) error {
	conn, err := m.Conn()
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }() // nothing is under way
	again := time.NewTicker(10 * time.Millisecond)
	defer again.Stop()
	p := m.current()
	for {
		_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(cmp.Or(m.cluster.opt.ProbeKey, "\x00"))})
		// With authentication on, the refusal shows that it serves.
		if err == nil || errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
			return nil
		}
		select {
		case <-again.C:
		case <-p.Exited():
			return fmt.Errorf("%s ended before it served (%v):\n%s", m.Name, p.State(), m.Log(tailBytes))
		case <-ctx.Done():
			return fmt.Errorf("%s does not serve: %w:\n%s", m.Name, err, m.Log(tailBytes))
		}
	}
}
