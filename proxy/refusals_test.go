package proxy

import (
	"errors"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/proxy/router"
)

func TestRefusalsAreLoggedOnceWithTheirFlag(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	s, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) {
		c.Logger, c.MaxTxnOps, c.MaxRequestBytes = zap.New(core), 1, 1024
	})
	kv := pb.NewKVClient(dial(t, addr))
	get := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("k")}}}
	for range 3 {
		// gRPC refuses this one before any handler runs. The client may hear of it first.
		_, huge := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1<<20)})
		_, ops := kv.Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{get, get}})
		_, invalid := kv.Put(t.Context(), &pb.PutRequest{})
		if huge == nil || ops == nil || invalid == nil {
			t.Fatalf("errors: %v, %v, %v", huge, ops, invalid)
		}
	}
	s.Stop() // waits for the handlers
	var settings []string
	for _, line := range logs.FilterMessage("refused a request").All() {
		settings = append(settings, line.ContextMap()["setting"].(string))
	}
	if slices.Sort(settings); !slices.Equal(settings, []string{"--max-request-bytes", "--max-txn-ops"}) {
		t.Errorf("logged %q", settings)
	}
}

func TestARefusalKeepsItsLimit(t *testing.T) {
	for _, row := range limits {
		// Handlers convert an error more than once.
		err := toResumable(t.Context(), ToGRPC(row.cause))
		if r, ok := errors.AsType[*refusal](err); !ok || r.limit != row.limit {
			t.Errorf("%v became %#v", row.cause, err)
		}
	}
}
