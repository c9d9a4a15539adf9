package replica

import (
	"bytes"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file describes a clipped replica (R11): one that has given up the upper keys of its span
// before it has applied the split that takes them away. Its descriptor is its log's, with a lower end.

// ClipDescriptor returns d without the keys from end on, and whether it had any. An empty end is that
// of the keyspace.
func ClipDescriptor(d *rangepb.RangeDescriptor, end []byte) (_ *rangepb.RangeDescriptor, clipped bool) {
	if (rangepb.Span{End: end}).Covers(d.Span()) {
		return d, false
	}
	d = proto.CloneOf(d)
	d.End = bytes.Clone(end)
	return d, true
}

// clipEffects returns what the effects of one revision do to the keys below end. before is the state
// that precedes them. Subs follow the order of keys, so those that remain are the same as on every replica.
func clipEffects(before mvcc.View, effects []mvcc.Effect, end []byte) (kept []mvcc.Effect, err error) {
	held := rangepb.Span{End: end}
	for _, e := range effects {
		if !held.Contains(e.Key) {
			continue
		}
		if e.IsSpan() && !held.Covers(rangepb.Span{Start: e.Key, End: e.End}) {
			// The counts are derived state, and a wrong one would give this replica other subs.
			reserved := e.Count
			e.End, e.Count = end, 0
			err := before.Scan(e.Key, end, mvcc.ScanOptions{KeysOnly: true, Plain: true}, func(*mvccpb.KeyValue) (bool, error) {
				e.Count++
				return e.Count < reserved, nil
			})
			if err != nil {
				return nil, err
			}
			if e.Count == 0 {
				continue
			}
		}
		kept = append(kept, e)
	}
	return kept, nil
}
