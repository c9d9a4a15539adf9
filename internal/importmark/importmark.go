// Package importmark marks the transactions of a tenant's import (R18), in a field that etcd does not define.
package importmark

import (
	"encoding/binary"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
)

const (
	field protowire.Number = 7005
	// MaxNumber bounds the revision and the key versions of a source, so that no import uses them up.
	MaxNumber = 1 << 50
	// Filler is the value of a version that skips numbers.
	Filler = "\x00skip"
)

// Set names an import's attempt in a transaction, and the version that each put gives its key.
func Set(txn *pb.TxnRequest, attempt uint64, versions []int64) {
	mark := binary.BigEndian.AppendUint64(nil, attempt)
	for _, v := range versions {
		mark = binary.BigEndian.AppendUint64(mark, uint64(v))
	}
	txn.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, field, protowire.BytesType), mark))
}

// Of is the inverse of Set. A transaction without a mark, or nil, has no versions.
func Of(txn *pb.TxnRequest) (attempt uint64, versions []int64) {
	if txn == nil {
		return 0, nil
	}
	unknown := txn.ProtoReflect().GetUnknown()
	number, kind, n := protowire.ConsumeTag(unknown)
	if n < 0 || number != field || kind != protowire.BytesType {
		return 0, nil
	}
	mark, _ := protowire.ConsumeBytes(unknown[n:])
	if len(mark) != 8*(1+len(txn.Success)) {
		return 0, nil
	}
	for v := range slices.Chunk(mark[8:], 8) {
		versions = append(versions, int64(min(binary.BigEndian.Uint64(v), MaxNumber)))
	}
	return binary.BigEndian.Uint64(mark), versions
}

// MaySkip reports whether the put of a value may skip numbers after a key's version. Only an import's does.
func MaySkip(version int64, value []byte) bool { return version == 1 && string(value) == Filler }
