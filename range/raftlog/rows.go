package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/fields"
)

// ErrCorrupt says that a group's rows in the engine are damaged or contradict
// each other. Whoever gets it must not serve the group; other groups of the
// node are not concerned.
var ErrCorrupt = errors.New("raftlog: corrupt")

// ErrNotFound says that the engine holds no group of that id.
var ErrNotFound = errors.New("raftlog: no such group")

// ErrExists says that a group cannot begin because it has Raft state already.
var ErrExists = errors.New("raftlog: group exists")

// rowFormat is the version of every row of this package.
const rowFormat = 1

// rows says how they are sealed.
var rows = durable.Rows{Format: rowFormat, Corrupt: ErrCorrupt}

// beginRow begins a row with some numbers. The caller may append more, and seals it.
func beginRow(dst []byte, numbers ...uint64) []byte {
	dst = rows.Begin(dst)
	for _, n := range numbers {
		dst = binary.AppendUvarint(dst, n)
	}
	return dst
}

// appendNumbers appends a whole row that has only numbers.
func appendNumbers(dst, key []byte, numbers ...uint64) []byte {
	return rows.Seal(beginRow(dst, numbers...), len(dst), key)
}

// openNumbers checks a row, and decodes the numbers that begin it. It returns the rest, which aliases row.
func openNumbers(key, row []byte, numbers ...*uint64) ([]byte, error) {
	payload, err := rows.Open("row", key, row)
	r := fields.Reader{Rest: payload}
	for _, n := range numbers {
		*n = r.Uvarint()
	}
	if err == nil && r.Bad {
		err = fmt.Errorf("row %x: bad number: %w", key, ErrCorrupt)
	}
	return r.Rest, err
}

// decodeNumbers is openNumbers for a row that has nothing else.
func decodeNumbers(key, row []byte, numbers ...*uint64) error {
	rest, err := openNumbers(key, row, numbers...)
	if len(rest) != 0 {
		return fmt.Errorf("row %x: %d bytes too many: %w", key, len(rest), ErrCorrupt)
	}
	return err
}

// HardState is raft's term and vote. Commit is a lower bound of the commit
// index: see Log.SetHardState.
type HardState struct {
	Term, Vote, Commit uint64
}

func appendHardState(dst, key []byte, hs HardState) []byte {
	return appendNumbers(dst, key, hs.Term, hs.Vote, hs.Commit)
}

func decodeHardState(key, row []byte) (hs HardState, err error) {
	err = decodeNumbers(key, row, &hs.Term, &hs.Vote, &hs.Commit)
	return hs, err
}

// position is a place in the log.
type position struct {
	index, term uint64
}

// Applied is the applied state of a group: the last applied entry and what the
// state machine keeps beside its data. It commits in the batch of the effects
// that it covers.
type Applied struct {
	Index, Term uint64
	// Machine is the state machine's own part, opaque here.
	Machine []byte
}

// DecodeApplied decodes the applied state in a group's row. What it returns
// aliases row. Errors:
// ErrCorrupt, *durable.NewerFormatError.
func DecodeApplied(key, row []byte) (a Applied, err error) {
	a.Machine, err = openNumbers(key, row, &a.Index, &a.Term)
	return a, err
}

func confStateRow(key []byte, cs *raftpb.ConfState) []byte {
	row, _ := proto.MarshalOptions{Deterministic: true}.MarshalAppend(rows.Begin(nil), cs) // Numbers always encode.
	return rows.Seal(row, 0, key)
}

func decodeConfState(key, row []byte) (*raftpb.ConfState, error) {
	p, err := rows.Open("row", key, row)
	if err != nil {
		return nil, err
	}
	cs := new(raftpb.ConfState)
	if err := proto.Unmarshal(p, cs); err != nil {
		return nil, fmt.Errorf("row %x: conf state: %v: %w", key, err, ErrCorrupt)
	}
	return cs, nil
}

// An entry's payload is: type (1) | term (varint) | data. The index is in the
// key. Protobuf would cost a reflective walk per entry and carries no checksum.

func entryRowSize(e *raftpb.Entry) int {
	return durable.RowOverhead + 1 + protowire.SizeVarint(e.GetTerm()) + len(e.GetData())
}

// putEntry fills row, whose length is entryRowSize(e).
func putEntry(row, key []byte, e *raftpb.Entry) {
	row[0], row[1] = rowFormat, byte(e.GetType())
	n := 2 + binary.PutUvarint(row[2:], e.GetTerm())
	n += copy(row[n:], e.GetData())
	rows.Seal(row[:n], 0, key)
}

// decodeEntry's result does not alias row.
func decodeEntry(key, row []byte, index uint64) (*raftpb.Entry, error) {
	var kind, term uint64
	data, err := openNumbers(key, row, &kind, &term)
	if err != nil {
		return nil, err
	}
	if kind > uint64(raftpb.EntryConfChangeV2) {
		return nil, fmt.Errorf("row %x: bad entry type: %w", key, ErrCorrupt)
	}
	return &raftpb.Entry{Term: &term, Index: &index, Type: raftpb.EntryType(kind).Enum(), Data: append([]byte(nil), data...)}, nil
}
