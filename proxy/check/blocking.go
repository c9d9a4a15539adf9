package check

import (
	"context"
	"errors"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Run is Check for a caller that is no task. It ends with ctx.
func (c *Checker) Run(ctx context.Context, spans []rangepb.Span, report func(result *adminpb.RangeCheck, remaining int) error) (err error) {
	checker := *c
	if checker.Nodes == nil {
		checker.Nodes = blockingNodes{ctx, c.Cluster}
	}
	background.Run(ctx, func(t *background.Task) { err = checker.Check(t, spans, report) })
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return ctx.Err()
	}
	return err
}

// Cluster is Nodes with methods that block.
type Cluster interface {
	Lookup(key []byte) *rangepb.RangeDescriptor
	Query(ctx context.Context, d *rangepb.RangeDescriptor) (*placementpb.QueryAnswer, error)
	Hash(ctx context.Context, nodeID uint64, r *placementpb.HashReplicaRequest) (*placementpb.HashReplicaResponse, error)
	MarkCorrupt(ctx context.Context, nodeID uint64, r *placementpb.MarkCorruptRequest) error
	RaiseAlarm(ctx context.Context) error
}

type blockingNodes struct {
	ctx context.Context
	Cluster
}

func (b blockingNodes) Query(_ *background.Task, d *rangepb.RangeDescriptor) (*placementpb.QueryAnswer, error) {
	return b.Cluster.Query(b.ctx, d)
}

func (b blockingNodes) Hash(_ *background.Task, nodeID uint64, r *placementpb.HashReplicaRequest) (*placementpb.HashReplicaResponse, error) {
	return b.Cluster.Hash(b.ctx, nodeID, r)
}

func (b blockingNodes) MarkCorrupt(_ *background.Task, nodeID uint64, r *placementpb.MarkCorruptRequest) error {
	return b.Cluster.MarkCorrupt(b.ctx, nodeID, r)
}

func (b blockingNodes) RaiseAlarm(*background.Task) error { return b.Cluster.RaiseAlarm(b.ctx) }
