package mvcc

import (
	"bytes"
	"cmp"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// ColdRead is a key that the evaluation of a request would have to read from the engine.
type ColdRead struct {
	Key  []byte
	need detail
}

// maxColdReads bounds the work that is done ahead for one request. It is what nested transactions of two levels can put
// under the default limit.
const maxColdReads = 4096

// ColdReads returns the single keys that a write reads if its compares hold, and that are not in
// memory. It does not touch the engine.
func (s *Store) ColdReads(r *Request) []ColdRead {
	c := coldReads{s: s}
	switch {
	case r.Put != nil:
		c.put(r.Put)
	case r.DeleteRange != nil:
		c.add(r.DeleteRange.Key, r.DeleteRange.RangeEnd, r.DeleteRange.PrevKv)
	case r.Txn != nil:
		c.txn(r.Txn)
	}
	return c.reads
}

type coldReads struct {
	s      *Store
	reads  []ColdRead
	vacant vacancy
}

func (c *coldReads) put(p *pb.PutRequest) {
	c.add(p.GetKey(), nil, p.GetPrevKv() || p.GetIgnoreValue())
}

func (c *coldReads) txn(t *pb.TxnRequest) {
	for _, compare := range t.GetCompare() {
		c.add(compare.GetKey(), compare.GetRangeEnd(), compare.GetTarget() == pb.Compare_VALUE)
		c.vacant.assume(compare)
	}
	for _, op := range t.GetSuccess() {
		switch o := op.GetRequest().(type) {
		case *pb.RequestOp_RequestPut:
			c.put(o.RequestPut)
		case *pb.RequestOp_RequestDeleteRange:
			c.add(o.RequestDeleteRange.GetKey(), o.RequestDeleteRange.GetRangeEnd(), o.RequestDeleteRange.GetPrevKv())
		case *pb.RequestOp_RequestRange:
			c.add(o.RequestRange.GetKey(), o.RequestRange.GetRangeEnd(), true)
		case *pb.RequestOp_RequestTxn:
			c.txn(o.RequestTxn)
		}
	}
}

func (c *coldReads) add(key, rangeEnd []byte, value bool) {
	need := withoutValue
	if value {
		need = withValue
	}
	if len(rangeEnd) > 0 || len(c.reads) == maxColdReads || !value && c.vacant.contains(key) || c.s.recent.has(key, need) {
		return
	}
	if n := len(c.reads); n > 0 && bytes.Equal(c.reads[n-1].Key, key) {
		c.reads[n-1].need = min(c.reads[n-1].need, need)
		return
	}
	c.reads = append(c.reads, ColdRead{key, need})
}

// Prefetch brings keys, or their absence, into memory. All their versions at or below resolved must be applied and
// committed. It reorders reads, and reports no error: the evaluation meets it again.
func (s *Store) Prefetch(reads []ColdRead, resolved int64) {
	p := prefetch{s, resolved, s.recent.cleared.Load()}
	if len(reads) >= minGapReads {
		reads = p.walk(reads)
	}
	if len(reads) == 0 {
		return
	}
	// Neighbours share open SSTables. Before a seek to a higher key, Pebble would try some steps on every level.
	slices.SortFunc(reads, func(a, b ColdRead) int { return cmp.Or(bytes.Compare(b.Key, a.Key), cmp.Compare(b.need, a.need)) })
	_ = s.reader.withCursor(nil, nil, true, func(c *cursor) error {
		for _, r := range reads {
			found, err := c.seekVersion(r.Key, latestRevision, r.need)
			if err != nil {
				return err
			}
			p.offer(c, r.Key, found)
		}
		return nil
	})
}

// minGapReads lookups in Bloom filters cost more than one seek, which reads a block on every level.
const minGapReads = 32

// prefetch is one call of Prefetch.
type prefetch struct {
	s        *Store
	resolved int64
	cleared  uint64
}

// offer keeps the newest version of a key, which the cursor has just read, or with revision 0 its absence.
func (p prefetch) offer(c *cursor, key []byte, found row) {
	switch {
	case found.modRevision == 0:
		p.s.recent.offer(recentEntry{key: key}, p.resolved, p.cleared)
	case c.row != nil && found.modRevision <= p.resolved:
		p.s.recent.offer(c.entry(key, found), p.resolved, p.cleared)
	}
}

// walk reads ascending keys with one seek, as when a store is loaded or rewritten in key order. It stops once it has
// passed more other keys than its own, and returns the reads that are left.
func (p prefetch) walk(reads []ColdRead) (rest []ColdRead) {
	if !slices.IsSortedFunc(reads, func(a, b ColdRead) int { return bytes.Compare(a.Key, b.Key) }) {
		return reads
	}
	_, end := interval(reads[len(reads)-1].Key, nil)
	rest = reads
	_ = p.s.reader.withSpan(reads[0].Key, end, func(c *cursor) (err error) {
		var r row
		var key []byte
		others := 0
		for ok := c.it.First(); c.onVersion(ok, &r); ok = c.it.NextPrefix() {
			if key, err = appendUserKey(key[:0], r.prefix); err != nil {
				return err
			}
			for ; len(rest) > 0 && bytes.Compare(rest[0].Key, key) < 0; rest = rest[1:] {
				p.offer(c, rest[0].Key, tombstoneAt(0))
			}
			if len(rest) == 0 || !bytes.Equal(rest[0].Key, key) {
				if others++; others > len(reads)-len(rest) {
					return nil
				}
				continue
			}
			for ; len(rest) > 0 && bytes.Equal(rest[0].Key, key); rest = rest[1:] {
				found, err := c.current(key, latestRevision, rest[0].need)
				if err != nil {
					return err
				}
				p.offer(c, key, found)
			}
		}
		if err := c.scanError(); err != nil {
			return err
		}
		for ; len(rest) > 0; rest = rest[1:] {
			p.offer(c, rest[0].Key, tombstoneAt(0))
		}
		return nil
	})
	return rest
}
