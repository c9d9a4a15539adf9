package move

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// sentResponses is a watch stream that keeps what it is sent.
type sentResponses struct {
	proxy.WatchStream
	responses []*pb.WatchResponse
	// delivered counts the events that were sent as the stream's user sees them.
	delivered int
}

func (s *sentResponses) SendAs(_ context.Context, r *watch.Response, space watch.Space) error {
	m, err := r.Cut(&watch.Encoder{Space: space})
	s.responses = append(s.responses, m.Frame)
	return err
}

func (s *sentResponses) Deliver(_ context.Context, r *watch.Response) error {
	s.delivered += r.NumEvents()
	return nil
}

func TestATwinSendsOnlyTheEventsAfterTheSwitch(t *testing.T) {
	for first, want := range map[int64]int{1: 2, 2: 1, 3: 0} {
		sent := &sentResponses{}
		w := &relayedWatchers{WatchStream: sent, twins: map[int64]bool{1: true}}
		events := []*mvccpb.Event{{Kv: &mvccpb.KeyValue{ModRevision: 2}}, {Kv: &mvccpb.KeyValue{ModRevision: 3}}}
		r := watch.Relayed(&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: 3}, WatchId: 1, Events: events}, false)
		err := w.sendOwn(t.Context(), r, &Switch{First: first})
		if err != nil || sent.delivered != want || w.twins[1] != (want == 0) {
			t.Errorf("switched at %d: %d events, %v, twins %v", first, sent.delivered, err, w.twins)
		}
	}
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
			w := &relayedWatchers{WatchStream: sent, stream: &Stream{}, twins: map[int64]bool{1: true}}
			ctx := metadata.NewIncomingContext(t.Context(), c.metadata)

			_, err := w.cancelled(ctx, &watch.Response{WatchID: 1, CompactRevision: 5}, &Switch{})
			if ended := errors.Is(err, ErrInterrupted); ended != c.ends {
				t.Fatalf("got %v, want the end of the stream: %t", err, c.ends)
			}
			if c.ends && (len(sent.responses) != 1 || sent.responses[0].CompactRevision != 5) {
				t.Errorf("the stream ended after %v", sent.responses)
			}
		})
	}
}
