package remote

import (
	"bytes"
	"sync"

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
	u.none = !f.more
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

// verifyVersions checks that each version, unless it is nil, is that of the key in its place.
func verifyVersions(keys [][]byte, versions []*mvccpb.KeyValue) {
	for i, kv := range versions {
		if kv != nil && !bytes.Equal(kv.Key, keys[i]) {
			invariants.Failf("chunks: a batch gives %q the version of %q", keys[i], kv.Key)
		}
	}
}

// answeredCounts has the last answer to each count that a view has sent. It is safe for concurrent use.
type answeredCounts struct {
	mu     sync.Mutex
	counts map[countRequest]int64
}

type countRequest struct {
	revision   int64
	start, end string
}

func (a *answeredCounts) note(revision int64, span rangepb.Span, keys int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.counts == nil {
		a.counts = map[countRequest]int64{}
	}
	a.counts[countRequest{revision, string(span.Start), string(span.End)}] = keys
}

// verifyCounts checks that a replica has given each remote count, for just these keys at this revision.
// No read may be in flight.
func (v *view) verifyCounts(parts []part, span rangepb.Span, counts []int64) {
	for i, p := range parts {
		clip := p.piece.Span().Clip(span)
		want, asked := v.answered.counts[countRequest{v.rev, string(clip.Start), string(clip.End)}]
		if !p.local && (!asked || counts[i] != want) {
			invariants.Failf("chunks: %v is counted as %d at %d; a replica was asked: %t, and counted %d", clip, counts[i], v.rev, asked, want)
		}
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
