package remote

import (
	"bytes"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proto/rangepb"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// A check must send no message, so these cannot read again. Each answer is checked where it is made, by
// mvcc. They check that the answers are put together without a gap, and used only for what was asked.

// unreadKeys is the part of a piece that a scan has not read yet.
type unreadKeys struct {
	span rangepb.Span
	none bool
}

// verifyChunk checks that a chunk was read from exactly the unread keys, and takes its rows off them.
func (u *unreadKeys) verifyChunk(f *fetch, descending bool) {
	if u.none || !bytes.Equal(f.span.Start, u.span.Start) || !bytes.Equal(f.span.End, u.span.End) {
		invariants.Failf("chunks: one of %v is read where %v is left (nothing: %t)", f.span, u.span, u.none)
	}
	for _, kv := range f.rows {
		if !u.span.Contains(kv.Key) {
			invariants.Failf("chunks: one has %q where %v is left", kv.Key, u.span)
		}
		if descending {
			u.span.End = kv.Key
		} else {
			u.span.Start = pointOf(kv.Key).End
		}
	}
	u.span.End = bytes.Clone(u.span.End) // The rows pass to the reader.
	u.none = !f.result.GetMore()
}

func (u *unreadKeys) verifyNone() {
	if !u.none {
		invariants.Failf("chunks: a scan leaves out %v", u.span)
	}
}

// verifyPoints checks that the prefetched keys have the versions that the replicas have sent, and no others.
func (v *view) verifyPoints(batches []*pointBatch) {
	for _, b := range batches {
		for _, kv := range b.versions {
			if kv != nil && v.points[string(kv.Key)] != kv {
				invariants.Failf("chunks: the prefetched version of %q is lost", kv.Key)
			}
		}
	}
	for key, kv := range v.points { // in any order: all must pass
		if kv != nil && string(kv.Key) != key {
			invariants.Failf("chunks: %q has the prefetched version of %q", key, kv.Key)
		}
	}
}

// verifyVersion checks that a version, unless it is nil, is that of the key in whose place it stands.
func verifyVersion(key []byte, kv *mvccpb.KeyValue) {
	if kv != nil && !bytes.Equal(kv.Key, key) {
		invariants.Failf("chunks: a batch gives %q the version of %q", key, kv.Key)
	}
}

type countRequest struct {
	revision   int64
	start, end string
}

// verifyCount checks that a replica has given a count, for just these keys at this revision.
func (v *view) verifyCount(span rangepb.Span, keys int64) {
	if want, _ := v.answered.Load(countRequest{v.rev, string(span.Start), string(span.End)}); want != keys {
		invariants.Failf("chunks: %v is counted as %d at %d, and a replica's answer was %v", span, keys, v.rev, want)
	}
}

// verifyHeads compares the heads that came with a latch with the local replica. That is ahead of them
// if the latch has been lost, and the commit is then refused.
func (v *view) verifyHeads(p *rangepb.Piece) {
	for key, head := range p.Heads.ByKey { // in any order: all must pass
		kv, err := v.here.Get([]byte(key))
		if err != nil || kv == nil {
			continue
		}
		same := head.GetModRevision() == kv.ModRevision && head.GetVersion() == kv.Version && head.GetLease() == kv.Lease
		if kv.ModRevision <= p.Resolve && !same {
			invariants.Failf("heads: the latch of %q came with %v, and the local replica has %v", key, head, kv)
		}
	}
}
