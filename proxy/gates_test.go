package proxy

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proxy/router"
)

// A rule needs its function and its place in AddOns.Write, and nothing else: no check of the kind of call, and no row
// in a table of errors or limits.
func TestANewRuleSeesEveryWriteAndNothingElse(t *testing.T) {
	frozen := &refusal{status.Error(codes.FailedPrecondition, "the keys are frozen"), limit{"the keys are frozen", noSetting}}
	var seen atomic.Int64
	freeze := func(context.Context, KeyCall) KeyOutcome {
		seen.Add(1)
		return KeyOutcome{Err: frozen}
	}
	withFreeze := func(c *Config) AddOns {
		a := noAddOns(c)
		a.Write = slices.Insert(a.Write, len(a.Write)-1, KeyGate(freeze))
		return a
	}

	core, logs := observer.New(zap.WarnLevel)
	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) {
		c.Logger = zap.New(core)
		c.AddOns = withFreeze
	})
	kv, ctx := pb.NewKVClient(dial(t, addr)), t.Context()
	put, get := &pb.PutRequest{Key: []byte("k")}, &pb.RangeRequest{Key: []byte("k")}
	errOf := func(_ any, err error) error { return err }

	writes := []error{
		errOf(kv.Put(ctx, put)),
		errOf(kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: put.Key})),
		errOf(kv.Txn(ctx, &pb.TxnRequest{Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}})),
	}
	for i, err := range writes {
		if err == nil || err.Error() != frozen.Error() {
			t.Errorf("write %d: %v", i, err)
		}
	}
	if logs.FilterField(zap.String("reason", frozen.limit.reason)).Len() != 1 {
		t.Errorf("the log has %v", logs.All())
	}

	stream, err := kv.RangeStream(ctx, get)
	if err != nil {
		t.Fatal(err)
	}
	for i, err := range []error{
		errOf(stream.Recv()),
		errOf(kv.Range(ctx, get)),
		errOf(kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: get}}}})),
		errOf(kv.Compact(ctx, &pb.CompactionRequest{Revision: 1})),
	} {
		if err != nil {
			t.Errorf("call %d, which writes no key: %v", i, err)
		}
	}
	if seen.Load() != int64(len(writes)) {
		t.Errorf("the rule has seen %d calls", seen.Load())
	}
}
