package importmark

import (
	"encoding/binary"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// This file encodes an Import and Revisions as marks: fields that etcd's messages do not define. Only a message that
// leaves or enters a process has them.

const (
	// MarkField has an Import in a transaction, and the origin in a key-value. In a compare that Revisions doubts, it has
	// Ended, unless Shown is set.
	MarkField protowire.Number = 7005
	// SourceField has the source's mod revisions in a key-value or a transaction, and Shown in a range or a compare.
	SourceField protowire.Number = 7006
	// lostField has Ended in a range that Revisions guards, or a compare that it doubts, if Shown is set.
	lostField protowire.Number = 7007
)

// Mark returns a transaction with the marks of the import, and without any if that is nil. It shares the operations.
func (i *Import) Mark(txn *pb.TxnRequest) *pb.TxnRequest {
	if i == nil && len(txn.ProtoReflect().GetUnknown()) == 0 {
		return txn
	}
	marked := &pb.TxnRequest{Compare: txn.Compare, Success: txn.Success, Failure: txn.Failure}
	if i == nil {
		return marked
	}
	mark, sources := binary.BigEndian.AppendUint64(nil, i.Attempt), []byte(nil)
	for _, n := range i.Puts {
		mark = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(mark, uint64(n.CreateRevision)), uint64(n.Version))
		sources = binary.BigEndian.AppendUint64(sources, uint64(n.SourceRevision))
	}
	unknown := protowire.AppendBytes(protowire.AppendTag(nil, MarkField, protowire.BytesType), mark)
	if i.SourceRevisions {
		unknown = protowire.AppendBytes(protowire.AppendTag(unknown, SourceField, protowire.BytesType), sources)
	}
	marked.ProtoReflect().SetUnknown(unknown)
	return marked
}

// Of is the inverse of Import.Mark. It returns nil for any other transaction.
func Of(txn *pb.TxnRequest) *Import {
	mark, _ := protowire.ConsumeBytes(markOf(txn, MarkField, protowire.BytesType))
	if len(mark)%16 != 8 {
		return nil
	}
	sources, size := protowire.ConsumeBytes(markOf(txn, SourceField, protowire.BytesType))
	i := &Import{Attempt: binary.BigEndian.Uint64(mark), SourceRevisions: size > 0}
	for n := range slices.Chunk(mark[8:], 16) {
		put := Numbers{CreateRevision: int64(binary.BigEndian.Uint64(n)), Version: int64(binary.BigEndian.Uint64(n[8:]))}
		if len(sources) >= 8 {
			put.SourceRevision, sources = int64(binary.BigEndian.Uint64(sources)), sources[8:]
		}
		i.Puts = append(i.Puts, put)
	}
	return i
}

// MarkRange returns a range, which may be nil, with the marks that it needs and none that a client has sent.
func (r Revisions) MarkRange(q *pb.RangeRequest) *pb.RangeRequest {
	shown := r.Shown && (q.GetMinModRevision() != 0 || q.GetMaxModRevision() != 0 || q.GetSortTarget() == pb.RangeRequest_MOD)
	return remark(q, shown, r.Guards(q), r)
}

// MarkCompare is MarkRange for a compare.
func (r Revisions) MarkCompare(c *pb.Compare) *pb.Compare {
	if c.GetTarget() != pb.Compare_MOD {
		return c
	}
	return remark(c, r.Shown, r.doubts(c), r)
}

// remark returns a message whose only unknown fields are the marks of Shown and of Ended, as far as they are wanted.
func remark[M proto.Message](m M, shown, ended bool, r Revisions) M {
	if !shown && !ended && len(m.ProtoReflect().GetUnknown()) == 0 {
		return m
	}
	m = proto.CloneOf(m)
	m.ProtoReflect().SetUnknown(nil)
	field := MarkField
	if shown {
		addNumber(m, SourceField, 1)
		field = lostField
	}
	if ended {
		addNumber(m, field, uint64(r.Ended))
	}
	return m
}

// MarkTxn is MarkRange for all compares and ranges of a transaction.
func (r Revisions) MarkTxn(txn *pb.TxnRequest) *pb.TxnRequest {
	var sent Revisions
	if sent.ReadTxn(txn); r == sent && r == (Revisions{}) {
		return txn
	}
	marked := &pb.TxnRequest{Success: slices.Clone(txn.GetSuccess()), Failure: slices.Clone(txn.GetFailure())}
	for _, c := range txn.GetCompare() {
		marked.Compare = append(marked.Compare, r.MarkCompare(c))
	}
	for _, ops := range [2][]*pb.RequestOp{marked.Success, marked.Failure} {
		for i, op := range ops {
			if q := op.GetRequestRange(); q != nil {
				ops[i] = &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r.MarkRange(q)}}
			} else if nested := op.GetRequestTxn(); nested != nil {
				ops[i] = &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: r.MarkTxn(nested)}}
			}
		}
	}
	return marked
}

// ReadRange adds what the marks of a range, which may be nil, say. No mark has the ceiling, so that becomes the lowest
// that explains them, and means the same for their request.
func (r *Revisions) ReadRange(q *pb.RangeRequest) {
	if q != nil {
		r.read(q, q.MaxModRevision, UnknownNumber(q, lostField))
	}
}

// ReadCompare is ReadRange for a compare.
func (r *Revisions) ReadCompare(c *pb.Compare) {
	if c.GetTarget() == pb.Compare_MOD {
		r.read(c, c.GetModRevision(), max(UnknownNumber(c, MarkField), UnknownNumber(c, lostField)))
	}
}

func (r *Revisions) read(m proto.Message, revision int64, ended uint64) {
	if r.Shown = r.Shown || UnknownNumber(m, SourceField) != 0; ended != 0 {
		r.Ceiling, r.Ended = max(r.Ceiling, revision-1, 1), int64(ended)
	}
}

// ReadTxn is ReadRange for all compares and ranges of a transaction.
func (r *Revisions) ReadTxn(txn *pb.TxnRequest) {
	for _, c := range txn.GetCompare() {
		r.ReadCompare(c)
	}
	for _, ops := range [2][]*pb.RequestOp{txn.GetSuccess(), txn.GetFailure()} {
		for _, op := range ops {
			r.ReadRange(op.GetRequestRange())
			r.ReadTxn(op.GetRequestTxn())
		}
	}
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

// UnknownNumber returns the number in a field that the type of a message does not define, or 0.
func UnknownNumber(m proto.Message, field protowire.Number) uint64 {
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
