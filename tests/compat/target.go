package compat

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
)

// A Target is a kind of server that answers etcd's API.
type Target interface {
	// Name stands in reports.
	Name() string
	// Start starts a server with an empty keyspace. It is stopped at the end of the test.
	Start(t testing.TB) Server
}

// A Server is one running server of a Target.
type Server interface {
	// Endpoint is the client address as host:port.
	Endpoint() string
	// Split makes each key the first key of a range. Targets without ranges do nothing.
	Split(ctx context.Context, keys [][]byte) error
	// LargeDeleteKeys returns how many keys one revision may delete without being a large delete.
	LargeDeleteKeys() int
	// Stop stops the server before the end of the test.
	Stop()
}

// cheapHash is a flag of both servers: the tests are not about how long the hash of a
// password takes, and a slow machine must not take longer than etcdctl waits.
const cheapHash = "--bcrypt-cost=4"

// Etcd is the real etcd.
type Etcd struct{}

// Name implements Target.
func (Etcd) Name() string { return "etcd" }

// Start implements Target.
func (Etcd) Start(t testing.TB) Server { return etcdServer{etcdtools.StartEtcd(t, cheapHash)} }

type etcdServer struct{ running *etcdtools.Running }

func (s etcdServer) Endpoint() string                      { return s.running.Endpoint }
func (s etcdServer) Split(context.Context, [][]byte) error { return nil }
func (s etcdServer) LargeDeleteKeys() int                  { return noLargeDeletes }
func (s etcdServer) Stop()                                 { s.running.Stop() }

// Hawser is the server of this repository as a process of its own.
type Hawser struct {
	// Flags are appended to the command line.
	Flags []string
	// Shipped selects ShippedBinary instead of HawserBinary.
	Shipped bool
}

// Name implements Target.
func (Hawser) Name() string { return "hawser" }

// Start implements Target.
func (h Hawser) Start(t testing.TB) Server {
	t.Helper()
	find := HawserBinary
	threshold := hawserBinaryDeleteKeys()
	if h.Shipped {
		find = ShippedBinary
		threshold = shippedDeleteKeys
	}
	binary := find(t)
	running := etcdtools.StartServer(t, func(client string) *exec.Cmd {
		args := append([]string{
			"--data-dir", filepath.Join(t.TempDir(), "data"),
			"--listen-client-urls", "http://" + client, "--advertise-client-urls", "http://" + client,
			// etcd's default: Status shows a quota, and its field is left out when there is none.
			"--quota-backend-bytes", "2147483648", cheapHash,
		}, h.Flags...)
		return exec.Command(binary, args...)
	})
	conn, err := grpc.NewClient(running.Endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return hawserServer{running, adminpb.NewAdminClient(conn), threshold}
}

type hawserServer struct {
	running         *etcdtools.Running
	admin           adminpb.AdminClient
	largeDeleteKeys int
}

func (s hawserServer) Endpoint() string     { return s.running.Endpoint }
func (s hawserServer) LargeDeleteKeys() int { return s.largeDeleteKeys }
func (s hawserServer) Stop()                { s.running.Stop() }

func (s hawserServer) Split(ctx context.Context, keys [][]byte) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, key := range keys {
		request := &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: key}}
		if _, err := s.admin.SplitRange(ctx, request); err != nil {
			return fmt.Errorf("split at %s: %w", quote(key), err)
		}
	}
	return nil
}
