package node

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// startInspector starts this server's part in `hawser usage` and `hawser top`. measure is nil
// on a server without replicas.
func (n *process) startInspector(measure func(context.Context, *adminpb.MeasureRequest) (*adminpb.MeasureResponse, error)) *inspect.Inspector {
	c := n.front
	cfg := inspect.Config{
		ClusterID: c.ClusterID, ID: c.NodeID, Name: n.cfg.Name, Members: c.Members.Known, Directory: c.Router.Directory, Measure: measure,
		Silent: c.Keyspace.Ranges.Silent,
		Query: func(ctx context.Context, ranges []*placementpb.RangeEpoch) (*placementpb.QueryAnswer, error) {
			return ask(ctx, func(done func(*placementpb.QueryAnswer, error)) func() {
				return c.Client.Query(placementpb.Unchecked, ranges, done)
			})
		},
		Call: func(ctx context.Context, node uint64, method string, in, out proto.Message) error {
			answered := make(chan error, 1)
			defer context.AfterFunc(ctx, c.Keyspace.Ranges.Call(node, method, in, out, awaitFor, func(err error) { answered <- err }))()
			return <-answered
		},
	}
	if c.events != nil {
		cfg.Events = c.events.List
	}
	inspector := inspect.New(cfg)
	n.background(func() { inspector.Run(n.stopping) })
	return inspector
}

// resolvePatience is how long a measurement waits for replicas that are behind.
const resolvePatience = 300 * time.Millisecond

// measure counts keys and bytes in local replicas, or refuses those that are not ready.
func (c *Core) measure(ctx context.Context, r *adminpb.MeasureRequest) (resp *adminpb.MeasureResponse, err error) {
	var spans []rangepb.Span
	for _, p := range r.Pieces {
		span, n := pieceSpan(p), len(spans)
		switch {
		case n > 0 && spans[n-1].Meets(span):
			spans[n-1].End = span.End
		case n > 0 && (spans[n-1].End == nil || bytes.Compare(spans[n-1].End, span.Start) > 0):
			return nil, errors.New("the pieces are not in key order")
		default:
			spans = append(spans, span)
		}
	}
	waiting, cancel := context.WithTimeout(ctx, resolvePatience)
	defer cancel()
	for {
		replacements := c.Ranges.Readers.Replacements()
		if behind := slices.DeleteFunc(slices.Clone(r.Pieces), c.canMeasure); len(behind) > 0 {
			select {
			case <-time.After(5 * time.Millisecond):
				continue
			case <-waiting.Done():
				return refusal(behind), nil
			}
		}
		view, err := c.MVCC.View(cmp.Or(r.Revision, math.MaxInt64))
		if err == nil {
			resp, err = c.Statistics.Measure(ctx, view, spans, r.Entries)
			err = errors.Join(err, view.Close())
		}
		// A snapshot that began meanwhile may have changed what was counted.
		switch replaced := c.Ranges.Readers.Replacements() != replacements; {
		case errors.Is(err, mvcc.ErrCompacted), replaced && waiting.Err() != nil:
			return refusal(r.Pieces), nil
		case !replaced:
			return resp, err
		}
	}
}

func refusal(pieces []*adminpb.MeasurePiece) *adminpb.MeasureResponse {
	resp := &adminpb.MeasureResponse{}
	for _, p := range pieces {
		resp.Refused = append(resp.Refused, p.RangeId)
	}
	return resp
}

// canMeasure reports whether the local replicas have all of a piece. After a split that takes two.
func (c *Core) canMeasure(p *adminpb.MeasurePiece) bool {
	readers := c.Ranges.Readers
	d := readers.Descriptor(p.RangeId)
	resolved, _ := readers.Resolved(p.RangeId)
	return d != nil && d.Epoch >= p.Epoch && resolved >= p.Resolve && !c.Ranges.Damaged.Has(p.RangeId) &&
		readers.Have([]rangepb.Span{pieceSpan(p)})
}

func pieceSpan(p *adminpb.MeasurePiece) rangepb.Span {
	if len(p.End) == 0 {
		return rangepb.Span{Start: p.Start}
	}
	return rangepb.Span{Start: p.Start, End: p.End}
}
