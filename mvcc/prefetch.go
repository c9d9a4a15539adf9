package mvcc

import (
	"bytes"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// ColdRead is a key that the evaluation of a request would have to read from the engine.
type ColdRead struct {
	Key  []byte
	need detail
}

// maxColdReads bounds the work that is done ahead for one request.
const maxColdReads = 128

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
	s     *Store
	reads []ColdRead
}

func (c *coldReads) put(p *pb.PutRequest) {
	c.add(p.GetKey(), nil, p.GetPrevKv() || p.GetIgnoreValue())
}

func (c *coldReads) txn(t *pb.TxnRequest) {
	for _, compare := range t.GetCompare() {
		c.add(compare.GetKey(), compare.GetRangeEnd(), compare.GetTarget() == pb.Compare_VALUE)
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
	if len(rangeEnd) > 0 || len(c.reads) == maxColdReads || c.s.recent.has(key, need) {
		return
	}
	if n := len(c.reads); n > 0 && bytes.Equal(c.reads[n-1].Key, key) {
		c.reads[n-1].need = min(c.reads[n-1].need, need)
		return
	}
	c.reads = append(c.reads, ColdRead{key, need})
}

// Prefetch brings keys, or their absence, into memory. All their versions at or below resolved must be applied and
// committed. It reports no error: the evaluation meets it again.
func (s *Store) Prefetch(reads []ColdRead, resolved int64) {
	cleared := s.recent.cleared.Load()
	if len(reads) >= minGapReads && s.inOneGap(reads) {
		for _, r := range reads {
			s.recent.offer(recentEntry{key: r.Key}, resolved, cleared)
		}
		return
	}
	_ = s.reader.withCursor(nil, nil, true, func(c *cursor) error {
		for _, r := range reads {
			switch found, err := c.seekVersion(r.Key, latestRevision, r.need); {
			case err != nil:
				return err
			case found.modRevision == 0:
				s.recent.offer(recentEntry{key: r.Key}, resolved, cleared)
			case c.row != nil && found.modRevision <= resolved:
				s.recent.offer(c.entry(r.Key, found), resolved, cleared)
			}
		}
		return nil
	})
}

// minGapReads lookups in Bloom filters cost more than one seek, which reads a block on every level.
const minGapReads = 32

// inOneGap reports whether the keys ascend and the engine has no row from the first to the last, as
// when a store is loaded in key order.
func (s *Store) inOneGap(reads []ColdRead) bool {
	if !slices.IsSortedFunc(reads, func(a, b ColdRead) int { return bytes.Compare(a.Key, b.Key) }) {
		return false
	}
	_, end := interval(reads[len(reads)-1].Key, nil)
	found := false
	err := s.reader.withSpan(reads[0].Key, end, func(c *cursor) error {
		found = c.it.First()
		return nil
	})
	return err == nil && !found
}
