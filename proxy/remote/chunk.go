package remote

import (
	"bytes"
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// maxTailBytes bounds the rows that readTail keeps.
const maxTailBytes = 8 << 20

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

// filtered returns the rows that pass the revision filters of a selection, which may be nil and has
// no limit. It copies them, because a decoded row keeps its whole chunk in memory.
func (c *scanChunk) filtered(selection *mvcc.Selection) (scanChunk, error) {
	if selection == nil || selection.Range == nil {
		return *c, nil
	}
	sieve := mvcc.NewSieve(selection)
	for _, kv := range c.rows {
		sieve.Add(kv)
	}
	var encoded []byte
	for _, kv := range sieve.Rows()[:sieve.Len()] { // without a last row that only marks the position
		encoded = rangewire.AppendRow(encoded, kv, false)
	}
	rows, err := rangewire.DecodeRows(encoded)
	return scanChunk{rows: rows, size: len(encoded)}, err
}

// readChunk reads the next rows of a scan, in the order that op asks for.
func (v *view) readChunk(ctx context.Context, piece *rangepb.Piece, op *rangepb.ReadOp, maxBytes uint32) (scanChunk, error) {
	out, err := v.r.readAtMost(ctx, piece, v.rev, []*rangepb.ReadOp{op}, maxBytes)
	if err != nil {
		return scanChunk{}, err
	}
	res := out.Results[0]
	rows, err := rowsOf(res, rangepb.Span{Start: op.Span.Start, End: op.Span.End})
	if res.GetMore() && len(rows) == 0 || res.GetDescending() && !op.Descending {
		err = rangewire.ErrMalformed
	}
	if err != nil {
		return scanChunk{}, failed(rangepb.Unresolved, piece.RangeID, err)
	}
	c := scanChunk{
		rows: rows, descending: res.GetDescending(), more: res.GetMore(),
		size: len(res.GetRows()), omittedRows: max(res.GetOmittedRows(), 0), omittedBytes: max(res.GetOmittedBytes(), 0),
	}
	if op.Descending && !c.descending {
		return v.readTail(ctx, piece, op, c)
	}
	return c, nil
}

// readTail completes a descending read that a replica of release 0.6.0 or earlier has answered with
// its first rows. It reads on to the end of the span, and keeps the last rows that pass the
// revision filters.
func (v *view) readTail(ctx context.Context, piece *rangepb.Piece, op *rangepb.ReadOp, c scanChunk) (scanChunk, error) {
	selection, err := rangewire.SelectionOf(op)
	if err != nil {
		return scanChunk{}, failed(rangepb.Unresolved, piece.RangeID, err)
	}
	tail := scanChunk{descending: true}
	var chunks []scanChunk
	for {
		kept, err := c.filtered(selection)
		if err != nil {
			return scanChunk{}, failed(rangepb.Unresolved, piece.RangeID, err)
		}
		tail.omittedRows += int64(len(c.rows) - len(kept.rows))
		tail.omittedBytes += int64(c.size - kept.size)
		tail.size += kept.size
		chunks = append(chunks, kept)
		for tail.size-chunks[0].size >= maxTailBytes {
			tail.size -= chunks[0].size
			tail.more = tail.more || len(chunks[0].rows) > 0
			chunks = slices.Delete(chunks, 0, 1)
		}
		if !c.more {
			break
		}
		rest := c.rest(rangepb.Span{End: op.Span.End})
		next := &rangepb.ReadOp{Span: &rangepb.KeySpan{Start: rest.Start, End: rest.End}, KeysOnly: op.KeysOnly, Plain: op.Plain}
		if c, err = v.readChunk(ctx, piece, next, v.r.cfg.ChunkBytes); err != nil {
			return scanChunk{}, err
		}
	}
	for _, c := range chunks {
		tail.rows = append(tail.rows, c.rows...)
	}
	slices.Reverse(tail.rows)
	return tail, nil
}
