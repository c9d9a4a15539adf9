package usage

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Survey is a server's way to the replicas. Its fields are required. It is safe for concurrent use.
type Survey struct {
	ClusterID, NodeID uint64
	// Ranges returns the ranges that overlap a span, or none before the first cut.
	Ranges func(rangepb.Span) []*rangepb.RangeDescriptor
	// Query asks the sequencer for the last revision of each range (R5).
	Query func([]*placementpb.RangeEpoch, func(*placementpb.QueryAnswer, error)) (cancel func())
	// Call sends a request to another member, and calls done exactly once.
	Call func(node uint64, method string, in, out proto.Message, timeout time.Duration, done func(error)) (cancel func())
	// Silent reports whether a member is known not to answer.
	Silent func(node uint64) bool
}

// Reshaped reports whether a part's range was split or merged since the plan. Its voters may then refuse
// although they are current, so the part needs a new plan.
func (c *Survey) Reshaped(p *Part) bool {
	return !slices.ContainsFunc(c.Ranges(p.Span), func(d *rangepb.RangeDescriptor) bool {
		return d.RangeId == p.Range.RangeId && d.Epoch == p.Range.Epoch
	})
}

// Ask calls a method of a member, which local serves on this node. out must be empty.
func Ask[In, Out proto.Message](t *background.Task, c *Survey, node uint64, method string, local func(context.Context, In) (Out, error), in In, out Out, timeout time.Duration) (Out, error) {
	if node == c.NodeID {
		return local(t.Context(), in)
	}
	err := background.AwaitErr(t, background.Forever, func(done func(error)) func() { return c.Call(node, method, in, out, timeout, done) })
	if err != nil {
		var none Out
		return none, err
	}
	return out, nil
}
