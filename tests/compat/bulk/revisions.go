package bulk

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/compat"
)

// history is the revisions of both servers, which the run keeps equal.
type history struct {
	current, compacted int64
	// writes are the revisions that changed keys, from the compacted one on. Drawing from them
	// makes a seed independent of how many revisions a crash skips.
	writes []int64
	// maySkip is set from a crash or an election until the next write.
	maySkip bool
	term    uint64
	// lastSkipped is the newest revision at which etcd wrote paddingKey.
	lastSkipped int64
}

// paddingKey sorts after all other keys. For each revision that Hawser skips, etcd puts and deletes
// it in one transaction. No read sees that, but watches and hashes do.
var paddingKey = []byte("\xffpadding")

// advance records the header of a response from Hawser. It makes etcd skip the revisions that
// Hawser skipped before the request, and reports whether there were any.
func (r *run) advance(header *pb.ResponseHeader, wrote bool) (skipped bool) {
	h := &r.history
	if r.mix.Members > 1 && header.RaftTerm > h.term {
		h.term, h.maySkip = header.RaftTerm, true
	}
	before := header.Revision
	if wrote {
		before--
	}
	if skipped = h.maySkip && before > h.current; skipped {
		r.note("skip to revision %d", before)
		// The check for duplicate keys ignores a delete to the end of the keyspace.
		padding := &pb.TxnRequest{Success: []*pb.RequestOp{
			putOp(&pb.PutRequest{Key: paddingKey}), deleteOp(&pb.DeleteRangeRequest{Key: paddingKey, RangeEnd: allKeys.end}),
		}}
		for ; h.current < before; h.current++ {
			r.askEtcd(compat.Op{Kind: compat.Txn, Request: padding})
		}
		h.lastSkipped = before
	}
	if wrote {
		h.current++
		h.writes, h.maySkip = append(h.writes, h.current), false
	}
	return skipped
}

// drawRevision returns a readable revision, and prefers recent ones.
func (r *run) drawRevision() int64 {
	writes := r.history.writes
	back := r.rng.IntN(oneOf(r.rng, 3, 30, 300, len(writes)))
	return writes[max(0, len(writes)-1-back)]
}

func (r *run) compact() { r.compactAt(r.drawRevision()) }

// compactAll also removes etcd's padding, so the hashes are comparable again.
func (r *run) compactAll() {
	r.fill(r.drawFill(10))
	r.compactAt(r.history.writes[len(r.history.writes)-1])
	r.refill()
	r.compareHashesAt(r.history.current)
}

func (r *run) compactAt(revision int64) {
	r.finishWatches(r.members) // whether a compaction cancels a slow watcher depends on timing
	h := &r.history
	if revision == h.compacted {
		return
	}
	request := &pb.CompactionRequest{Revision: revision, Physical: r.chance(50)}
	r.note("compact %v", request)
	r.write(compat.Compact, request)
	h.compacted, h.writes = revision, h.writes[slices.Index(h.writes, revision):]
	for _, at := range []int64{revision - 1, revision} {
		r.read(compat.Range, r.drawRange(at))
	}
}

func (r *run) compareHashes() { r.compareHashesAt(r.drawRevision()) }

// compareHashesAt compares HashKV unless etcd still stores padding, or a tenant would ask. It leaves out the compacted
// revision, whose hash a server forgets at a restart.
func (r *run) compareHashesAt(revision int64) {
	h := &r.history
	if padded := h.lastSkipped > h.compacted; padded || revision == h.compacted || r.mix.Tenant {
		return
	}
	r.note("hash at %d", revision)
	r.read(compat.HashKV, &pb.HashKVRequest{Revision: revision})
	r.stats.Hashes++
}
