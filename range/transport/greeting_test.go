package transport

import (
	"context"
	"errors"
	"net"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/range/peernet"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// A greeting that times out closes its connection, and the next one costs the slow peer a TLS handshake more.
func TestASlowGreetingLengthensTheNext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		waits := make(chan time.Duration, 4)
		silent := func(ctx context.Context, _ *grpc.StreamDesc, _ *grpc.ClientConn, _ string, _ grpc.Streamer, _ ...grpc.CallOption) (grpc.ClientStream, error) {
			began := time.Now()
			<-ctx.Done()
			waits <- time.Since(began)
			return nil, ctx.Err()
		}
		transport := New(withFakes(Config{
			ClusterID: testCluster, NodeID: 1, Greet: silent,
			Network: peernet.Config{Dial: func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("refused") }},
		}))
		defer transport.Stop()
		setPeers(t, &host{Transport: transport}, map[uint64][]string{2: {"https://127.0.0.1:1"}})
		got := []time.Duration{<-waits, <-waits, <-waits}
		if want := []time.Duration{handshakeTimeout, 2 * handshakeTimeout, 4 * handshakeTimeout}; !slices.Equal(got, want) {
			t.Errorf("waited %v, want %v", got, want)
		}
	})
}
