package remote

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// Latch requests a latch on the node's stream of latches. If it is cancelled after it has left,
// a release follows it there.
func (p *grpcPeer) Latch(m *rangepb.LatchRequest, done func(*rangepb.LatchResponse, error)) (cancel func()) {
	return p.latches.add(&rangepb.NumberedLatch{Latch: m}, proto.Size(m), func(out *rangepb.LatchResponse, err error) {
		if errors.Is(err, context.Canceled) && !errors.Is(err, ErrNotSent) {
			p.Unlatch(&rangepb.UnlatchRequest{ClusterId: m.ClusterId, RangeId: m.RangeId, Owner: m.Owner})
		}
		done(out, err)
	}).Cancel
}

// Unlatch implements Peer.
func (p *grpcPeer) Unlatch(m *rangepb.UnlatchRequest) {
	latch := &rangepb.LatchRequest{ClusterId: m.ClusterId, RangeId: m.RangeId, Owner: m.Owner}
	p.latches.add(&rangepb.NumberedLatch{Latch: latch, Release: true}, proto.Size(latch), func(*rangepb.LatchResponse, error) {})
}

// packLatches is callStream.pack for latches.
func packLatches(first uint64, batch []*rangepb.NumberedLatch) proto.Message {
	for i, m := range batch {
		m.Number = first + uint64(i)
	}
	return &rangepb.LatchesRequest{Latches: batch}
}

// headsOf decodes the heads that came with the latch of some spans. It returns nil if there are none.
func headsOf(out *rangepb.LatchResponse, spans []mvcc.Access) (*rangepb.Heads, error) {
	encoded := out.GetHeads()
	if len(encoded) == 0 {
		return nil, nil
	}
	if len(encoded) != len(spans) {
		return nil, fmt.Errorf("%w: %d heads for %d spans", rangewire.ErrMalformed, len(encoded), len(spans))
	}
	heads := &rangepb.Heads{ByKey: make(map[string]*mvccpb.KeyValue, len(spans))}
	for i, s := range spans {
		rows, err := rowsOf(&rangepb.ReadResult{Rows: encoded[i]}, rangepb.Span{Start: s.Start, End: s.End})
		if err != nil {
			return nil, err
		}
		heads.ByKey[string(s.Start)] = append(rows, nil)[0]
	}
	return heads, nil
}
