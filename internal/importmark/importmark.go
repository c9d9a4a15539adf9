// Package importmark has what a tenant's import (R18) adds to etcd's messages, in a field that etcd does not
// define: the transaction that sets keys to their state at the source, the origin of the versions that it writes,
// and the mark on compares with the source's revisions.
package importmark

import (
	"encoding/binary"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/leaseid"
)

const (
	// Field is the number of the mark in every message.
	Field protowire.Number = 7005
	// MaxNumber bounds the revision and the key versions of a source, so that no import uses them up.
	MaxNumber = 1 << 50
	// Headroom is how far the ceiling lies above the revision of a source that is still written to.
	Headroom = 1_000_000_000
)

// Errors of Check.
var (
	ErrOver         = errors.New("the import has ended, or another command has taken it over")
	ErrAboveCeiling = errors.New("the source has passed the revisions that its import has reserved")
	errMalformed    = errors.New("an import only puts and deletes single keys, with valid versions and create revisions")
)

// Change is the state of a key at the source. That of a deleted key has version 0.
type Change struct {
	Key, Value                     []byte
	CreateRevision, Version, Lease int64
}

// ChangeOf returns the change for a key-value, or for that of any event. It shares the bytes.
func ChangeOf(kv *mvccpb.KeyValue) Change {
	return Change{kv.GetKey(), kv.GetValue(), kv.GetCreateRevision(), kv.GetVersion(), kv.GetLease()}
}

// Numbers are what an import's put gives its key, whatever that had before.
type Numbers struct{ CreateRevision, Version int64 }

// Txn returns the transaction that brings each key under a tenant's prefix to its last change. A repeat of it
// changes nothing. It must pass Check before it runs.
func Txn(attempt uint64, prefix []byte, ids leaseid.Mapping, changes []Change) *pb.TxnRequest {
	last := make(map[string]int, len(changes))
	for i, c := range changes {
		last[string(c.Key)] = i
	}
	txn, mark := &pb.TxnRequest{}, binary.BigEndian.AppendUint64(nil, attempt)
	for i, c := range changes {
		if last[string(c.Key)] != i {
			continue
		}
		op, key := &pb.RequestOp{}, slices.Concat(prefix, c.Key)
		if c.Version == 0 {
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}
		} else {
			op.Request = &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: c.Value, Lease: ids.Stored(c.Lease)}}
			mark = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(mark, uint64(c.CreateRevision)), uint64(c.Version))
		}
		txn.Success = append(txn.Success, op)
	}
	txn.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, Field, protowire.BytesType), mark))
	return txn
}

// Of returns the attempt of an import's transaction, and the numbers of its puts. Any other, or nil, is not marked.
func Of(txn *pb.TxnRequest) (attempt uint64, puts []Numbers, marked bool) {
	if txn == nil {
		return 0, nil, false
	}
	mark, _ := protowire.ConsumeBytes(markOf(txn, protowire.BytesType))
	if len(mark)%16 != 8 {
		return 0, nil, false
	}
	for n := range slices.Chunk(mark[8:], 16) {
		puts = append(puts, Numbers{int64(binary.BigEndian.Uint64(n)), int64(binary.BigEndian.Uint64(n[8:]))})
	}
	return binary.BigEndian.Uint64(mark), puts, true
}

// Check accepts what Txn has made for an attempt, if no key was created above the ceiling. A replica cannot apply
// a version that is older than its create revision.
func Check(txn *pb.TxnRequest, attempt uint64, ceiling int64) error {
	named, puts, marked := Of(txn)
	if !marked || named != attempt {
		return ErrOver
	}
	for _, op := range txn.Success {
		switch d := op.GetRequestDeleteRange(); {
		case d != nil && len(d.RangeEnd) == 0:
		case op.GetRequestPut() == nil, len(puts) == 0, puts[0].Version < 1, puts[0].Version > MaxNumber, puts[0].CreateRevision < 1:
			return errMalformed
		case puts[0].CreateRevision > ceiling:
			return ErrAboveCeiling
		default:
			puts = puts[1:]
		}
	}
	if len(puts)+len(txn.Compare)+len(txn.Failure) > 0 {
		return errMalformed
	}
	return nil
}

// markOf returns what follows the tag of a message's mark, or nil.
func markOf(m proto.Message, want protowire.Type) []byte {
	unknown := m.ProtoReflect().GetUnknown()
	if number, kind, n := protowire.ConsumeTag(unknown); n > 0 && number == Field && kind == want {
		return unknown[n:]
	}
	return nil
}

// number returns a mark that is a number, or 0.
func number(m proto.Message) uint64 {
	n, _ := protowire.ConsumeVarint(markOf(m, protowire.VarintType))
	return n
}

func setNumber(m proto.Message, n uint64) {
	m.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, Field, protowire.VarintType), n))
}
