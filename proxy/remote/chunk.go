package remote

import (
	"bytes"
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// scanChunk is a replica's answer to one read of a scan.
type scanChunk struct {
	rows       []*mvccpb.KeyValue
	descending bool
	// more says that the span continues after the last row.
	more bool
	// size is the bytes of the rows. The omitted ones were scanned and not sent.
	size                      int
	omittedRows, omittedBytes int64
}

// rest returns the part of a span that follows the chunk's last row.
func (c *scanChunk) rest(span rangepb.Span) rangepb.Span {
	last := bytes.Clone(c.rows[len(c.rows)-1].Key)
	if c.descending {
		return rangepb.Span{Start: span.Start, End: last}
	}
	return rangepb.Span{Start: append(last, 0), End: span.End}
}

// readChunk reads the next rows of a scan, in the order that op asks for.
func (v *view) readChunk(ctx context.Context, piece *rangepb.Piece, op *rangepb.ReadOp, maxBytes uint32) (scanChunk, error) {
	out, err := v.r.readAtMost(ctx, piece, v.rev, []*rangepb.ReadOp{op}, maxBytes)
	if err != nil {
		return scanChunk{}, err
	}
	res := out.Results[0]
	rows, err := rowsOf(res, rangepb.Span{Start: op.Span.Start, End: op.Span.End})
	if res.GetMore() && len(rows) == 0 || res.GetDescending() != op.Descending {
		err = rangewire.ErrMalformed
	}
	if err != nil {
		return scanChunk{}, failed(rangepb.Unresolved, piece.RangeID, err)
	}
	return scanChunk{
		rows: rows, descending: res.GetDescending(), more: res.GetMore(),
		size: len(res.GetRows()), omittedRows: max(res.GetOmittedRows(), 0), omittedBytes: max(res.GetOmittedBytes(), 0),
	}, nil
}
