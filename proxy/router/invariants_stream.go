package router

import (
	"bytes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// plainStream follows the reads of a RangeStream. Each is checked by mvcc, so the chunks are the answer
// of one Range if the reads have one revision and leave no gap, and every row is sent once.
type plainStream struct {
	// unread has the keys that no read has covered, unless complete is set.
	unread   rangepb.Span
	complete bool
	began    bool
	revision int64
	// lastRead and lastSent are the keys of the last rows, and read and sent count the rows.
	lastRead, lastSent []byte
	read, sent         int64
}

// verifyRead takes the rows of one read. more says that it has stopped before another row.
func (p *plainStream) verifyRead(req *pb.RangeRequest, segment rangepb.Span, revision int64, rows []*mvccpb.KeyValue, more bool) {
	if empty(req) {
		p.complete = true
		return
	}
	whole := keysOf((&mvcc.Request{Range: req}).Spans()[0])
	if !p.began {
		*p = plainStream{unread: whole, began: true, revision: revision}
	}
	if revision != p.revision || bytes.Compare(segment.Start, p.unread.Start) > 0 {
		invariants.Failf("stream: %v is read at %d where %v is left at %d", segment, revision, p.unread, p.revision)
	}
	for _, kv := range rows {
		if p.complete || !p.unread.Contains(kv.Key) {
			invariants.Failf("stream: %q is read where %v is left (nothing: %t)", kv.Key, p.unread, p.complete)
		}
		p.lastRead = bytes.Clone(kv.Key)
		p.unread.Start = append(bytes.Clone(kv.Key), 0)
		p.read++
	}
	switch {
	case more:
	case len(segment.End) == 0 || len(whole.End) > 0 && bytes.Compare(segment.End, whole.End) >= 0:
		p.complete = true
	default:
		p.unread.Start = segment.End
	}
}

// verifyChunk takes a chunk that is about to be sent.
func (p *plainStream) verifyChunk(req *pb.RangeRequest, chunk *pb.RangeResponse, last bool) {
	if n := len(chunk.Kvs); n > 0 {
		p.sent += int64(n)
		p.lastSent = bytes.Clone(chunk.Kvs[n-1].Key)
	}
	limit := req.GetLimit()
	if p.sent != p.read || !bytes.Equal(p.lastSent, p.lastRead) || limit > 0 && p.sent > limit {
		invariants.Failf("stream: %d rows up to %q are sent, with a limit of %d; %d up to %q were read", p.sent, p.lastSent, limit, p.read, p.lastRead)
	}
	whole := p.complete && !chunk.More && chunk.Count == p.sent
	limited := !p.complete && chunk.More && p.sent == limit
	if last && !whole && !limited {
		invariants.Failf("stream: it ends after %d rows with more=%t and count %d; the limit is %d, and all keys were read: %t", p.sent, chunk.More, chunk.Count, limit, p.complete)
	}
}
