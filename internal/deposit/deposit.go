// Package deposit lets the data of a transaction bypass the sequencer (revisions.md R7). The coordinator commits a
// range's effects in that range's own log, without a revision. The decision then carries a reference in their place.
// This package has the encodings of both, and the deposits of a replica (set.go). It must never decide when a deposit ends.
package deposit

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// MaxBytes bounds the effects that one range holds in deposits. A snapshot's receiver keeps them in memory.
const MaxBytes = 64 << 20

// ErrMalformed marks bytes that this package cannot have written.
var ErrMalformed = errors.New("deposit: malformed")

// ErrLinkFull refuses a deposit whose copies the leader cannot send. The transaction then fails, because its
// effects would need the same link if the commit carried them.
var ErrLinkFull = errors.New("deposit: the leader's network link is full")

// Owner is a comparable placementpb.TxnID. An owner makes at most one deposit in a range.
type Owner struct{ Node, Session, Number uint64 }

const ownerBytes = 3 * 8

// OwnerOf returns the fields that identify a transaction's attempt.
func OwnerOf(id *placementpb.TxnID) Owner {
	return Owner{id.GetNodeId(), id.GetSession(), id.GetNumber()}
}

func (o Owner) compare(other Owner) int {
	return cmp.Or(cmp.Compare(o.Node, other.Node), cmp.Compare(o.Session, other.Session), cmp.Compare(o.Number, other.Number))
}

func (o Owner) append(dst []byte) []byte {
	for _, n := range [...]uint64{o.Node, o.Session, o.Number} {
		dst = binary.BigEndian.AppendUint64(dst, n)
	}
	return dst
}

// cutHeader splits off the owner and the varint with which both encodings begin.
func cutHeader(b []byte) (o Owner, number uint64, rest []byte, err error) {
	if len(b) <= ownerBytes {
		return Owner{}, 0, nil, fmt.Errorf("%w: %d bytes", ErrMalformed, len(b))
	}
	number, n := binary.Uvarint(b[ownerBytes:])
	if n <= 0 {
		return Owner{}, 0, nil, fmt.Errorf("%w: bad number", ErrMalformed)
	}
	o = Owner{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:])}
	return o, number, b[ownerBytes+n:], nil
}

// Deposit is a range's part of a transaction that awaits its decision.
type Deposit struct {
	Owner Owner
	// Epoch is that of the only sequencer that can commit the owner.
	Epoch uint64
	// Effects are encoded by mvcc, and delete no span.
	Effects []byte
}

// Append appends the owner, the epoch and the effects.
func (d Deposit) Append(dst []byte) []byte {
	return append(binary.AppendUvarint(d.Owner.append(dst), d.Epoch), d.Effects...)
}

// Decode reverses Append. The effects alias b.
func Decode(b []byte) (Deposit, error) {
	owner, epoch, effects, err := cutHeader(b)
	return Deposit{owner, epoch, effects}, err
}

// Reference stands for a deposit wherever a commit, a decided entry or a log has encoded effects.
type Reference struct {
	Owner Owner
	// Span covers the effects. It tells a recovery without the deposit which keys it may lack.
	Span rangepb.Span
}

// referenceTag is the first byte of a reference. That of effects is their format, from 1 on.
const referenceTag = 0

// IsReference reports whether encoded effects are a reference.
func IsReference(effects []byte) bool { return len(effects) > 0 && effects[0] == referenceTag }

// Encode returns the tag, the owner, the length of the span's start, and both ends of the span.
func (r Reference) Encode() []byte {
	b := binary.AppendUvarint(r.Owner.append([]byte{referenceTag}), uint64(len(r.Span.Start)))
	return append(append(b, r.Span.Start...), r.Span.End...)
}

// DecodeReference reverses Encode.
func DecodeReference(b []byte) (Reference, error) {
	if !IsReference(b) {
		return Reference{}, fmt.Errorf("%w: not a reference", ErrMalformed)
	}
	owner, startBytes, keys, err := cutHeader(b[1:])
	if err != nil {
		return Reference{}, err
	}
	if startBytes > uint64(len(keys)) {
		return Reference{}, fmt.Errorf("%w: a key of %d bytes in %d", ErrMalformed, startBytes, len(keys))
	}
	r := Reference{Owner: owner, Span: rangepb.Span{Start: bytes.Clone(keys[:startBytes])}}
	if end := keys[startBytes:]; len(end) > 0 {
		r.Span.End = bytes.Clone(end)
	}
	return r, nil
}

// Request asks the leader of a range to commit a deposit. It is an item of a replica's inbox.
type Request struct {
	Owner Owner
	// Term and Session are those of the owner's latch, which its commit will name.
	Term, Session uint64
	Effects       []byte
	// Done is called once, and must not block. After an error other than ErrLinkFull, the commit must carry the effects themselves.
	Done func(error)
}

// Refuse answers a request that reaches no replica.
func (r *Request) Refuse(err error) { r.Done(err) }
