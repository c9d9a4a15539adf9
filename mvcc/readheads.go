package mvcc

import "go.etcd.io/etcd/api/v3/mvccpb"

// HeadsReader is a View for which many keys cost little more than one, because they are on other
// nodes.
type HeadsReader interface {
	// Heads returns the key-values of the first keys, at least one, and nil for a key that is not
	// live. The keys ascend. Values may be left out.
	Heads(keys [][]byte) ([]*mvccpb.KeyValue, error)
}

// readHeads visits the heads of keys, which ascend.
func readHeads(v View, keys [][]byte, visit func(key []byte, h head)) error {
	many, ok := v.(HeadsReader)
	if !ok {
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
