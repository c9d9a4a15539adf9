package wire

import (
	"bytes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// Unmarshal is proto.Unmarshal, except that equal keys in m may share memory. It decodes puts and transactions itself,
// because protobuf reflects on each oneof, and allocates every wrapper and every copy of a key. It leaves other messages,
// malformed input, unknown fields, deeply nested transactions and rare options to protobuf.
func Unmarshal(b []byte, m proto.Message) error { return unmarshal(b, m, len(b)) }

// UnmarshalOwned is Unmarshal for bytes that never change again. A value that is most of b is not
// copied. Smaller ones are, because each would keep all of b in memory.
func UnmarshalOwned(b []byte, m proto.Message) error { return unmarshal(b, m, cap(b)/4*3) }

func unmarshal(b []byte, m proto.Message, maxCopied int) error {
	proto.Reset(m)
	d := decoder{maxCopied: maxCopied}
	if d.message(b, m); d.declined {
		return proto.Unmarshal(b, m)
	}
	if invariants.Enabled {
		want := m.ProtoReflect().New().Interface()
		if err := proto.Unmarshal(b, want); err != nil || !proto.Equal(m, want) {
			invariants.Failf("encoding: %T is %v, and protobuf decodes %v: %v", m, m, want, err)
		}
	}
	return nil
}

// decoder allocates each message together with its wrappers. Its results are void once it has declined.
type decoder struct {
	// maxCopied is the size of the largest value that is copied.
	maxCopied int
	lastKey   []byte
	declined  bool
	// depth counts the transactions around the current one.
	depth int
}

// maxDepth is enough for the groups of a bulk load. Beyond it, protobuf applies its own limit.
const maxDepth = 2

func (d *decoder) message(b []byte, m proto.Message) {
	switch m := m.(type) {
	case *pb.PutRequest:
		d.put(b, m)
	case *pb.TxnRequest:
		d.txn(b, m)
	default:
		d.declined = true
	}
}

// clone returns nil for no bytes, as protobuf does.
func clone(b []byte) []byte { return append([]byte(nil), b...) }

func (d *decoder) key(b []byte) []byte {
	if !bytes.Equal(b, d.lastKey) {
		d.lastKey = clone(b)[:len(b):len(b)] // an append to one copy must not reach the others
	}
	return d.lastKey
}

func (d *decoder) value(b []byte) []byte {
	if len(b) > d.maxCopied {
		return b[:len(b):len(b)]
	}
	return clone(b)
}

// appendTo is append with room for a first element.
func appendTo[T any](list []T, first *[1]T, v T) []T {
	if list == nil {
		list = first[:0]
	}
	return append(list, v)
}
