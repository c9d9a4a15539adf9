package mvcc

import "go.etcd.io/etcd/api/v3/mvccpb"

// RemoteView is a View whose keys are on other nodes, so that each call costs a round trip.
type RemoteView interface {
	// Heads returns the key-values of the first keys, at least one, and nil for a key that is not
	// live. The keys ascend. Values may be left out.
	Heads(keys [][]byte) ([]*mvccpb.KeyValue, error)
	// ScanSpans is one Scan over disjoint spans, which are in key order and not empty.
	ScanSpans(spans []Access, opt ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error
}

// asRemote returns nil for a view of this node's keys.
func asRemote(v View) RemoteView {
	remote, _ := v.(RemoteView)
	return remote
}

// VisitNumbers visits the numbers of keys, which ascend. Those of a key that is not live are 0.
func VisitNumbers(v View, keys [][]byte, visit func(createRevision, version, lease int64)) error {
	return readHeads(v, keys, func(_ []byte, h head) { visit(h.createRevision, h.version, h.lease) })
}

// readHeads visits the heads of keys, which ascend.
func readHeads(v View, keys [][]byte, visit func(key []byte, h head)) error {
	many := asRemote(v)
	if many == nil {
		for _, key := range keys {
			h, err := readHead(v, key)
			if err != nil {
				return err
			}
			visit(key, h)
		}
		return nil
	}
	for len(keys) > 0 {
		kvs, err := many.Heads(keys)
		if err != nil {
			return err
		}
		for i, kv := range kvs {
			var h head
			if kv != nil {
				h = headOf(kv)
			}
			visit(keys[i], h)
		}
		keys = keys[len(kvs):]
	}
	return nil
}
