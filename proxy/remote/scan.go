package remote

import (
	"bytes"
	"context"
	"slices"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
	"github.com/hawser-kv/hawser/proxy/admission"
)

// Scan implements mvcc.View. Rows come in chunks, of a piece one after the other. While one
// is visited the next is under way, and the first ones of the next pieces if the scan may
// come to them: so it holds a few chunks, however much it visits.
func (v *view) Scan(start, end []byte, opt mvcc.ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	if opt.Select != nil && opt.Select.Keys != nil {
		return v.scanKeys(opt.Select.KeysIn(start, end), opt, fn)
	}
	return v.scanParts(v.over(rangepb.Span{Start: start, End: end}), opt, fn)
}

// ScanSpans is one Scan over disjoint spans, which are in key order and not empty. It reads ahead
// across them.
func (v *view) ScanSpans(spans []mvcc.Access, opt mvcc.ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	var parts []part
	for _, s := range spans {
		parts = append(parts, v.over(rangepb.Span{Start: s.Start, End: s.End})...)
	}
	return v.scanParts(parts, opt, fn)
}

// scanParts visits the rows of the parts, whose order it may change.
func (v *view) scanParts(parts []part, opt mvcc.ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	ctx, cancel := context.WithCancel(v.ctx)
	s := &scan{v: v, ctx: ctx, parts: parts, first: make([]*fetch, len(parts)), opt: opt, left: opt.Limit}
	s.pacer, _ = opt.Pacer.(*admission.Scanner)
	defer s.fetches.Wait()
	defer cancel()
	if s.width = aheadParts; opt.Limit > 0 {
		s.width = 1 // most often the first part has enough
	}
	if opt.Descending {
		slices.Reverse(parts)
	}
	for i := range s.parts {
		more, err := s.visit(i, fn)
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// scan is where a scan stands.
type scan struct {
	v   *view
	ctx context.Context
	opt mvcc.ScanOptions
	// pacer, unless nil, limits the chunks in flight.
	pacer *admission.Scanner
	// left is how many rows the caller may still take, if it is positive. Otherwise the caller has named no limit, or
	// has gone on behind it.
	left  int64
	parts []part
	// width is how many parts, from the current one, have their first chunk asked for.
	width int
	// first are the first chunks of parts that are under way.
	first []*fetch
	// fetches are all that are under way. None outlives the scan.
	fetches sync.WaitGroup
}

// fetch is a chunk that is under way: a replica's answer to one read of a scan.
type fetch struct {
	done chan struct{}
	// span is what was asked for.
	span rangepb.Span
	// rows are decoded from result.
	result *rangepb.ReadResult
	rows   []*mvccpb.KeyValue
	err    error
}

// read reads the chunk, in the order that op asks for.
func (f *fetch) read(s *scan, piece *rangepb.Piece, op *rangepb.ReadOp, maxBytes uint32) error {
	out, err := s.v.r.read(s.ctx, piece, s.v.rev, maxBytes, op)
	if err != nil {
		return err
	}
	f.result = out.Results[0]
	f.rows, err = rowsOf(f.result, f.span)
	if f.result.GetMore() && len(f.rows) == 0 || f.result.GetDescending() != op.Descending {
		err = rangewire.ErrMalformed
	}
	if err != nil {
		return failed(rangepb.Unresolved, piece.RangeID, err)
	}
	return nil
}

// size returns the bytes that the replica has scanned, whether it has sent them or not.
func (f *fetch) size() int { return len(f.result.GetRows()) + int(max(f.result.GetOmittedBytes(), 0)) }

// rest returns the part of the span that follows the chunk's last row.
func (f *fetch) rest() rangepb.Span {
	last := bytes.Clone(f.rows[len(f.rows)-1].Key)
	if f.result.GetDescending() {
		return rangepb.Span{Start: f.span.Start, End: last}
	}
	return rangepb.Span{Start: append(last, 0), End: f.span.End}
}

// begin asks for the rows of a part in a span. The chunks of later parts are not paced, so that
// a list of many small ranges does not wait once for each.
func (s *scan) begin(p *part, span rangepb.Span, maxBytes uint32, paced bool) *fetch {
	f := &fetch{done: make(chan struct{}), span: span}
	op := &rangepb.ReadOp{
		Span:     &rangepb.KeySpan{Start: span.Start, End: span.End},
		KeysOnly: s.opt.KeysOnly, Plain: s.opt.Plain, Descending: s.opt.Descending, Limit: max(s.left, 0),
	}
	rangewire.SetSelection(op, s.opt.Select)
	read := func() int {
		f.err = f.read(s, &p.piece, op, maxBytes)
		return f.size()
	}
	var inTurn func(context.Context, func() int) error
	if paced && s.pacer != nil {
		inTurn = s.pacer.Fetch()
	}
	s.fetches.Add(1)
	s.v.r.readAside(func() {
		defer s.fetches.Done()
		defer close(f.done)
		if inTurn == nil {
			read()
		} else if err := inTurn(s.ctx, read); err != nil {
			f.err = failed(rangepb.Unresolved, p.piece.RangeID, err)
		}
	})
	return f
}

// ahead asks for the first chunks of part i and of those after it that the scan may come to.
func (s *scan) ahead(i int) {
	maxBytes := s.v.r.cfg.ChunkBytes
	for j := i; j < min(i+s.width, len(s.parts)); j++ {
		if j == i+aheadParts && (maxBytes == 0 || maxBytes > smallBytes) {
			maxBytes = smallBytes
		}
		if p := &s.parts[j]; !p.local && s.first[j] == nil {
			s.first[j] = s.begin(p, p.piece.Span(), maxBytes, j == i)
		}
	}
}

// widen doubles the width after a remote part that had so many bytes and did not end the scan.
func (s *scan) widen(size int) {
	if s.width = min(2*s.width, aheadSmallParts); size > smallBytes {
		s.width = min(s.width, aheadParts)
	}
}

// noteOmitted reports the rows that a replica has scanned and not sent.
func (s *scan) noteOmitted(res *rangepb.ReadResult) {
	if res.GetOmittedRows() <= 0 {
		return
	}
	if s.pacer != nil {
		s.pacer.Omitted(res.GetOmittedRows(), max(res.GetOmittedBytes(), 0))
	}
	if s.opt.Select != nil && s.opt.Select.Omitted != nil {
		*s.opt.Select.Omitted = true
	}
}

// visit visits the rows of part i and reports whether the scan goes on behind it.
func (s *scan) visit(i int, fn func(*mvccpb.KeyValue) (bool, error)) (more bool, err error) {
	s.ahead(i)
	p := &s.parts[i]
	if p.local {
		more = true
		err = s.v.here.Scan(p.piece.Start, p.piece.End, s.opt, func(kv *mvccpb.KeyValue) (bool, error) {
			s.left--
			var err error
			more, err = fn(kv)
			return more, err
		})
		return more, err
	}
	next := s.first[i]
	s.first[i] = nil
	size := 0
	rest := unreadKeys{span: p.piece.Span()}
	for next != nil {
		f := next
		next = nil
		if s.opt.Pacer != nil && !background.Closed(f.done) {
			s.opt.Pacer.Pause()
		}
		if <-f.done; f.err != nil {
			return false, f.err
		}
		if invariants.Enabled {
			rest.verifyChunk(f, s.opt.Descending)
		}
		s.noteOmitted(f.result)
		size += f.size()
		reachesLimit := s.left > 0 && s.left <= int64(len(f.rows))
		s.left -= int64(len(f.rows))
		if f.result.GetMore() && !reachesLimit {
			next = s.begin(p, f.rest(), s.v.r.cfg.ChunkBytes, true)
		}
		for _, kv := range f.rows {
			if more, err := fn(kv); err != nil || !more {
				return false, err
			}
		}
		if f.result.GetMore() && reachesLimit { // The caller has taken all that it said, and wants more.
			next = s.begin(p, f.rest(), s.v.r.cfg.ChunkBytes, true)
		}
	}
	if invariants.Enabled {
		rest.verifyNone()
	}
	s.widen(size)
	return true, nil
}
