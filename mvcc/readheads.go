package mvcc

import "go.etcd.io/etcd/api/v3/mvccpb"

// BatchReader reads many keys or spans of a View, which saves round trips if they are on other nodes.
type BatchReader interface {
	// Heads visits the heads of keys, which ascend.
	Heads(keys [][]byte, visit func(key []byte, h Head)) error
	// ScanSpans is one Scan over disjoint spans, which are in key order and not empty.
	ScanSpans(spans []Access, opt ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error
}

// OneByOne is the BatchReader of a view whose reads cost no round trip.
type OneByOne struct{ View View }

// Heads implements BatchReader.
func (b OneByOne) Heads(keys [][]byte, visit func(key []byte, h Head)) error {
	for _, key := range keys {
		h, err := b.View.Head(key)
		if err != nil {
			return err
		}
		visit(key, h)
	}
	return nil
}

// ScanSpans implements BatchReader.
func (b OneByOne) ScanSpans(spans []Access, opt ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	more := true
	for _, s := range spans {
		err := b.View.Scan(s.Start, s.End, opt, func(kv *mvccpb.KeyValue) (_ bool, err error) {
			more, err = fn(kv)
			return more, err
		})
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// VisitNumbers visits the numbers of keys, which ascend. Those of a key that is not live are 0.
func VisitNumbers(v View, keys [][]byte, visit func(createRevision, version, lease int64)) error {
	return v.Batch().Heads(keys, func(_ []byte, h Head) { visit(h.createRevision, h.version, h.lease) })
}
