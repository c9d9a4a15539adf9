package proxy

import (
	"errors"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// lossyBackend loses the answers to writes and compactions.
type lossyBackend struct{ *backend }

func (lossyBackend) Write(_, _ uint64, _ *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) func() {
	done(nil, rangepb.WriteAnswer{Err: &rangepb.Error{Kind: rangepb.Unknown, Err: errors.New("broken stream")}})
	return func() {}
}

func (lossyBackend) Compact(_ *placementpb.CompactRequest, done func(*placementpb.CompactResult, error)) func() {
	done(nil, errors.New("ended session"))
	return func() {}
}

func TestAmbiguousRequestsAreLoggedOnceWithTheirCause(t *testing.T) {
	b := lossyBackend{newBackend(t, router.Config{})}
	lossy := b.newRouter(router.Config{Ranges: b, Sequencer: b})
	core, logs := observer.New(zap.WarnLevel)
	_, addr := startServer(t, b.backend, func(c *Config) {
		c.Logger = zap.New(core)
		c.Router = lossy
	})
	kv := pb.NewKVClient(dial(t, addr))
	for range 3 {
		_, put := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
		_, compaction := kv.Compact(t.Context(), &pb.CompactionRequest{Revision: 1})
		if want := rpctypes.ErrGRPCTimeoutDueToLeaderFail; !errors.Is(put, want) || !errors.Is(compaction, want) {
			t.Fatalf("the client got %v and %v, want %v", put, compaction, want)
		}
	}
	lines := logs.FilterMessage("the outcome of a request is unknown").All()
	causes := []string{"broken stream", "ended session"}
	if len(lines) != len(causes) {
		t.Fatalf("logged %v, want one line for each of %q", lines, causes)
	}
	for i, cause := range causes {
		if got := lines[i].ContextMap()["error"].(string); !strings.Contains(got, cause) {
			t.Errorf("logged %q, want %q in it", got, cause)
		}
	}
}
