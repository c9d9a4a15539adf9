package compat

import (
	"context"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/churn"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// churnedMembers leaves each range one node to move to.
const churnedMembers = 4

// ChurnedProxy is `hawser proxy` in front of four members with three replicas, whose ranges split,
// move and merge all the time.
type ChurnedProxy struct{}

// Name implements Target.
func (ChurnedProxy) Name() string { return "hawser proxy" }

// Start implements Target.
func (ChurnedProxy) Start(t testing.TB) Server {
	t.Helper()
	// A busy machine may stand still for seconds. Jobs advance by ticks, so those stay short.
	shared := []string{cheapHash, "--heartbeat-interval", "50", "--election-timeout", "5000"}
	c := processes.Run(t, processes.Options{
		Binary: HawserBinary(t), Dir: testcluster.Dir(t), Members: churnedMembers,
		Flags: append([]string{"--replicas", "3", "--quota-backend-bytes", "2147483648", "--unsafe-no-fsync", "--accept-proxies"}, shared...),
	})
	p, err := c.StartProxy(t.Context(), shared...)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := p.Conn()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	s := &churnedServer{t: t, cluster: c, proxy: p, admin: adminpb.NewAdminClient(conn), cancel: cancel, ended: make(chan struct{})}
	s.driver = churn.New(s.admin, 1)
	go func() {
		defer close(s.ended)
		defer conn.Close()
		if err := s.driver.Run(ctx); err != nil {
			t.Error(err)
		}
		t.Log(s.driver.Counts())
		<-ctx.Done()
	}()
	t.Cleanup(s.stopChurn)
	return s
}

type churnedServer struct {
	t       testing.TB
	cluster *processes.Cluster
	proxy   *processes.Member
	admin   adminpb.AdminClient
	driver  *churn.Driver
	cancel  context.CancelFunc
	ended   chan struct{}
}

func (s *churnedServer) Endpoint() string     { return s.proxy.Client }
func (s *churnedServer) LargeDeleteKeys() int { return hawserBinaryDeleteKeys() }

func (s *churnedServer) stopChurn() {
	s.cancel()
	<-s.ended
}

// Stop first waits for one change of each kind, so that a run without any fails.
func (s *churnedServer) Stop() {
	testcluster.Wait(s.t, func() string { return "a change of each kind, after " + s.driver.Counts().String() }, func() bool {
		c := s.driver.Counts()
		return min(c.Splits, c.Moves, c.Merges) > 0 || s.t.Failed()
	})
	s.stopChurn()
	if err := s.cluster.Ended(); err != nil {
		s.t.Error(err)
	}
	s.cluster.Close()
}

// Split leaves a key to the driver if that has just split there, or is changing the range.
func (s *churnedServer) Split(ctx context.Context, keys [][]byte) error {
	for _, key := range keys {
		s.driver.Offer(key)
		err := hawserServer{admin: s.admin}.Split(ctx, [][]byte{key})
		if code := status.Code(err); code != codes.OK && code != codes.AlreadyExists && code != codes.FailedPrecondition && code != codes.Unavailable {
			return err
		}
	}
	return nil
}
