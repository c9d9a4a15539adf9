package compat

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// DatalessProxy is a proxy that has no replica of any range, beside a node that has all of
// them, in this process: every range is reached over rangepb.Ranges.
type DatalessProxy struct{}

// Name implements Target.
func (DatalessProxy) Name() string { return "proxy without data" }

// Start implements Target.
func (DatalessProxy) Start(t testing.TB) Server {
	t.Helper()
	// As HawserBinary has it: a delete of three keys takes the way of one of millions. And
	// an answer of a piece has some rows only.
	const wide, chunk, quota = lowDeleteKeys, 300, 2147483648
	n := testcluster.Start(t, testcluster.Options{
		Configure: func(c *config.Config) { c.QuotaBackendBytes = quota },
		Tune: func(c *node.CoreConfig) {
			c.Router.SpanKeys, c.Limits.MaxDeletedKeys = wide, wide
		},
	})
	p := testcluster.StartDataless(t, n, testcluster.DatalessOptions{ChunkBytes: chunk, SpanKeys: wide, TuneServer: func(c *proxy.Config) { c.QuotaBytes = quota }})
	conn, err := grpc.NewClient(p.Addr(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() }) // the server is gone
	return datalessServer{n, p, adminpb.NewAdminClient(conn)}
}

type datalessServer struct {
	node  *testcluster.Node
	proxy *testcluster.Dataless
	admin adminpb.AdminClient
}

func (s datalessServer) Endpoint() string     { return s.proxy.Addr() }
func (s datalessServer) LargeDeleteKeys() int { return lowDeleteKeys }

func (s datalessServer) Stop() {
	s.proxy.Close()
	if s.node.Inside() != nil {
		s.node.Close()
	}
}

func (s datalessServer) Split(ctx context.Context, keys [][]byte) error {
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
