// Package importmark has what a tenant's import (R18) adds to etcd's messages, in fields that etcd does not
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

	"github.com/hawser-kv/hawser/internal/tenancy/leaseid"
)

const (
	// Field is the number of the mark in every message.
	Field protowire.Number = 7005
	// SourceField follows it. It has the source's mod revisions in a key-value or a transaction, and asks for them in
	// a range or a compare.
	SourceField protowire.Number = 7006
	// LostField is in a range or a compare that uses source revisions, and names one. It has the revision at which
	// the import has ended. A version up to that without a source revision has lost it.
	LostField protowire.Number = 7007
	// MaxNumber bounds the revision and the key versions of a source, so that no import uses them up.
	MaxNumber = 1 << 50
)

// Errors of Check.
var (
	ErrOver         = errors.New("the import has ended, or another command has taken it over")
	ErrAboveCeiling = errors.New("the source has passed the revisions that its import has reserved")
	errMalformed    = errors.New("an import only puts and deletes single keys, with valid versions and revisions")
)

// Change is the state of a key at the source. That of a deleted key has version 0.
type Change struct {
	Key, Value                                  []byte
	CreateRevision, ModRevision, Version, Lease int64
}

// ChangeOf returns the change for a key-value, or for that of any event. It shares the bytes.
func ChangeOf(kv *mvccpb.KeyValue) Change {
	return Change{kv.GetKey(), kv.GetValue(), kv.GetCreateRevision(), kv.GetModRevision(), kv.GetVersion(), kv.GetLease()}
}

// Numbers are what an import's put gives its key, whatever that had before. SourceRevision is 0 if the import does
// not keep mod revisions.
type Numbers struct{ CreateRevision, SourceRevision, Version int64 }

// Target is a tenant that an attempt is loading.
type Target struct {
	Attempt uint64
	Prefix  []byte
	Leases  leaseid.Mapping
	Ceiling int64
	// SourceRevisions is set if the import keeps the source's mod revisions.
	SourceRevisions bool
}

// Txn returns the transaction that brings each key to its last change. A repeat of it changes nothing. It must pass
// Check before it runs.
func (t Target) Txn(changes []Change) *pb.TxnRequest {
	last := make(map[string]int, len(changes))
	for i, c := range changes {
		last[string(c.Key)] = i
	}
	txn, mark := &pb.TxnRequest{}, binary.BigEndian.AppendUint64(nil, t.Attempt)
	var sources []byte
	for i, c := range changes {
		if last[string(c.Key)] != i {
			continue
		}
		op, key := &pb.RequestOp{}, slices.Concat(t.Prefix, c.Key)
		if c.Version == 0 {
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}
		} else {
			op.Request = &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: c.Value, Lease: t.Leases.Stored(c.Lease)}}
			mark = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(mark, uint64(c.CreateRevision)), uint64(c.Version))
			sources = binary.BigEndian.AppendUint64(sources, uint64(c.ModRevision))
		}
		txn.Success = append(txn.Success, op)
	}
	unknown := protowire.AppendBytes(protowire.AppendTag(nil, Field, protowire.BytesType), mark)
	if t.SourceRevisions {
		unknown = protowire.AppendBytes(protowire.AppendTag(unknown, SourceField, protowire.BytesType), sources)
	}
	txn.ProtoReflect().SetUnknown(unknown)
	return txn
}

// Of returns the attempt of an import's transaction, and the numbers of its puts. Any other, or nil, is not marked.
func Of(txn *pb.TxnRequest) (attempt uint64, puts []Numbers, marked bool) {
	if txn == nil {
		return 0, nil, false
	}
	mark, _ := protowire.ConsumeBytes(markOf(txn, Field, protowire.BytesType))
	if len(mark)%16 != 8 {
		return 0, nil, false
	}
	sources, _ := protowire.ConsumeBytes(markOf(txn, SourceField, protowire.BytesType))
	for n := range slices.Chunk(mark[8:], 16) {
		put := Numbers{CreateRevision: int64(binary.BigEndian.Uint64(n)), Version: int64(binary.BigEndian.Uint64(n[8:]))}
		if len(sources) >= 8 {
			put.SourceRevision = int64(binary.BigEndian.Uint64(sources))
			sources = sources[8:]
		}
		puts = append(puts, put)
	}
	return binary.BigEndian.Uint64(mark), puts, true
}

// Check accepts what Txn has made, if it has no revision above the ceiling. A replica cannot apply a version that
// is older than the revisions that it names.
func (t Target) Check(txn *pb.TxnRequest) error {
	named, puts, marked := Of(txn)
	if !marked || named != t.Attempt {
		return ErrOver
	}
	for _, op := range txn.Success {
		switch d := op.GetRequestDeleteRange(); {
		case d != nil && len(d.RangeEnd) == 0:
		case op.GetRequestPut() == nil, len(puts) == 0, !t.allows(puts[0]):
			return errMalformed
		case max(puts[0].CreateRevision, puts[0].SourceRevision) > t.Ceiling:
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

func (t Target) allows(n Numbers) bool {
	if n.Version < 1 || n.Version > MaxNumber || n.CreateRevision < 1 {
		return false
	}
	if t.SourceRevisions {
		return n.SourceRevision >= n.CreateRevision
	}
	return n.SourceRevision == 0
}

// markOf returns what follows the tag of a message's mark, or nil.
func markOf(m proto.Message, field protowire.Number, want protowire.Type) []byte {
	for unknown := m.ProtoReflect().GetUnknown(); len(unknown) > 0; {
		number, kind, n := protowire.ConsumeTag(unknown)
		if n < 0 {
			break
		}
		if number == field && kind == want {
			return unknown[n:]
		}
		size := protowire.ConsumeFieldValue(number, kind, unknown[n:])
		if size < 0 {
			break
		}
		unknown = unknown[n+size:]
	}
	return nil
}

// number returns a mark that is a number, or 0.
func number(m proto.Message, field protowire.Number) uint64 {
	n, _ := protowire.ConsumeVarint(markOf(m, field, protowire.VarintType))
	return n
}

// addNumber adds a mark to a message that lacks it.
func addNumber(m proto.Message, field protowire.Number, n uint64) {
	const markBytes = 3 + binary.MaxVarintLen64
	fields := m.ProtoReflect()
	unknown := append(make([]byte, 0, len(fields.GetUnknown())+markBytes), fields.GetUnknown()...)
	fields.SetUnknown(protowire.AppendVarint(protowire.AppendTag(unknown, field, protowire.VarintType), n))
}
