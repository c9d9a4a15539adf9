package proxy

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/proxy/move"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// sentResponses is a watch stream that keeps what it is sent.
type sentResponses struct {
	pb.Watch_WatchServer
	responses []*pb.WatchResponse
}

func (*sentResponses) Context() context.Context { return context.Background() }

func (s *sentResponses) Send(r *pb.WatchResponse) error {
	s.responses = append(s.responses, r)
	return nil
}

func TestOnlyAJSONStreamEndsWhenItsTwinIsCompacted(t *testing.T) {
	const gatewayClient = "hawser-gateway-client-bin"
	for name, c := range map[string]struct {
		metadata metadata.MD
		ends     bool
	}{
		"JSON over TCP":           {metadata.MD{gatewayClient: {"127.0.0.1:1", "", "true"}, "x-forwarded-for": {"127.0.0.1"}}, true},
		"JSON over a Unix socket": {metadata.MD{gatewayClient: {"unix", "", "false"}}, true},
		"gRPC":                    {metadata.MD{}, false},
		"gRPC behind a proxy":     {metadata.MD{"x-forwarded-for": {"127.0.0.1"}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			sent := &sentResponses{}
			server := newWatchServer(watchConfig{})
			bound := &boundStream{Watch_WatchServer: sent, guard: NewGuard(enabledAuth{}, nil, false)}
			bound.owner.Store(&caller{view: enabledAuth{}})
			w := &relayedWatchers{server: server, bound: bound, stream: &move.Stream{}, twins: map[int64]bool{1: true}}
			ctx := metadata.NewIncomingContext(t.Context(), c.metadata)

			_, err := w.cancelled(ctx, &watch.Response{WatchID: 1, CompactRevision: 5}, &move.Switch{})
			if ended := errors.Is(err, move.ErrInterrupted); ended != c.ends {
				t.Fatalf("got %v, want the end of the stream: %t", err, c.ends)
			}
			if c.ends && (len(sent.responses) != 1 || sent.responses[0].CompactRevision != 5) {
				t.Errorf("the stream ended after %v", sent.responses)
			}
		})
	}
}
