package replica

import (
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/fields"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// commandKind says what a command of a Raft entry does. Values are durable.
type commandKind byte

const (
	// commandWrite writes effects at a granted revision.
	commandWrite commandKind = 1
	// commandResolve writes nothing: nothing at or below the revision is still
	// to come (R3c, R4).
	commandResolve commandKind = 2
	// commandTxn writes this range's part of a decided transaction (R7).
	commandTxn commandKind = 3
	// commandSplit cuts the range and acts as Resolve(s) (R11). It is the last
	// command of its entry, because it changes the epoch.
	commandSplit commandKind = 4
	// commandMerge extends the range over its right neighbour, and is otherwise like a split.
	commandMerge commandKind = 5
	// commandDeposit keeps effects until a commandTxn refers to them, and commandDiscard drops
	// them (R7). Neither resolves anything.
	commandDeposit commandKind = 6
	commandDiscard commandKind = 7
)

func (k commandKind) String() string {
	if commandWrite <= k && k <= commandDiscard {
		return [...]string{"write", "resolve", "txn", "split", "merge", "deposit", "discard"}[k-commandWrite]
	}
	return fmt.Sprintf("command(%d)", byte(k))
}

// command is one state change of a range. Revisions never fall along the log,
// and grow with every command that writes (I1).
type command struct {
	kind     commandKind
	revision int64
	// effects is mvcc's encoding; it aliases the entry. Write and txn only. A txn may have a
	// reference to a deposit instead.
	effects []byte
	// decoded are the effects as a list. The applier fills them in, and a write that is being proposed has only them.
	decoded []mvcc.Effect
	// metaIndex is the index of the deciding entry in the meta log. Txn, split
	// and merge only.
	metaIndex uint64
	// split only.
	split *placementpb.DecidedSplit
	// merge only.
	merge *placementpb.Merge
	// deposit and discard only. A discard has only the owner.
	deposit deposit.Deposit
}

// entryHeader is what holds for all commands of one Raft entry.
type entryHeader struct {
	// term is T, the Raft term in which the commands were evaluated. Apply
	// ignores the entry if raft's term is another (R0).
	term uint64
	// epoch is the epoch of the span for which they were evaluated.
	epoch uint64
	// seq numbers the proposals of one leadership from 1; it lets the leader
	// find the requests that wait for this entry.
	seq uint64
}

// entryFormat is the version of the encoding of Raft entries:
//
//	format (1) | term | epoch | seq | commands
//	command: kind (1) | revision | body
//	  write    length (4, big endian) | effects
//	  resolve  nothing
//	  txn      meta index | length (4, big endian) | effects
//	  split    meta index | length (4, big endian) | DecidedSplit
//	  merge    meta index | length (4, big endian) | Merge
//	  deposit  length (4, big endian) | deposit.Deposit
//	  discard  the same
//
// Numbers without a width are varints. The number of commands is not
// written: they go on to the end of the entry. Integrity is the Raft log's business
// (its rows are checksummed).
const entryFormat = 1

// maxEntryBytes bounds what the decoder accepts. A leader closes an entry when it
// has maxTargetEntryBytes, so the rest of it is one command, whose effects weigh at
// most mvcc.MaxEffectsBytes, or a split, whose keys the proxy bounds.
const maxEntryBytes = mvcc.MaxEffectsBytes + maxTargetEntryBytes + 1<<20

// maxTargetEntryBytes bounds Limits.TargetEntryBytes.
const maxTargetEntryBytes = 64 << 20

// errBadEntry is returned for a Raft entry that this code cannot have written.
var errBadEntry = errors.New("malformed raft entry")

func appendEntryHeader(dst []byte, h entryHeader) []byte {
	dst = append(dst, entryFormat)
	dst = binary.AppendUvarint(dst, h.term)
	dst = binary.AppendUvarint(dst, h.epoch)
	return binary.AppendUvarint(dst, h.seq)
}

// appendCommand appends a command to an entry.
func appendCommand(dst []byte, c command) []byte {
	dst = append(dst, byte(c.kind))
	dst = binary.AppendUvarint(dst, uint64(c.revision))
	switch c.kind {
	case commandResolve:
		return dst
	case commandTxn, commandSplit, commandMerge:
		dst = binary.AppendUvarint(dst, c.metaIndex)
	}
	at := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	switch {
	case c.kind == commandSplit:
		dst = appendMessage(dst, c.split)
	case c.kind == commandMerge:
		dst = appendMessage(dst, c.merge)
	case c.kind == commandDeposit || c.kind == commandDiscard:
		dst = c.deposit.Append(dst)
	case c.kind == commandWrite && c.effects == nil:
		dst = mvcc.AppendEffects(dst, c.decoded)
	default:
		dst = append(dst, c.effects...)
	}
	binary.BigEndian.PutUint32(dst[at:], uint32(len(dst)-at-4))
	return dst
}

// appendMessage appends a message that is to be stored. Only a string that is not UTF-8 could fail, and these have none.
func appendMessage(dst []byte, m proto.Message) []byte {
	dst, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(dst, m)
	if err != nil {
		panic(fmt.Sprintf("replica: encode %T: %v", m, err))
	}
	return dst
}

// entryReader decodes an entry step by step without allocating per command.
type entryReader struct {
	entryHeader
	in   fields.Reader
	done bool // a split was read: nothing may follow
}

// openEntry decodes the header of an entry. Errors: errBadEntry,
// *durable.NewerFormatError.
func openEntry(data []byte) (entryReader, error) {
	var r entryReader
	if len(data) == 0 || len(data) > maxEntryBytes {
		return r, fmt.Errorf("%w: %d bytes", errBadEntry, len(data))
	}
	if data[0] > entryFormat {
		return r, &durable.NewerFormatError{What: "raft entry", Format: uint32(data[0]), Known: entryFormat}
	}
	r.in.Rest = data[1:]
	r.term, r.epoch, r.seq = r.in.Uvarint(), r.in.Uvarint(), r.in.Uvarint()
	if data[0] != entryFormat || r.in.Bad {
		return r, fmt.Errorf("%w: a bad header of format %d", errBadEntry, data[0])
	}
	return r, nil
}

// next decodes the next command. ok is false at the end of the entry.
func (r *entryReader) next() (c command, ok bool, err error) {
	in := &r.in
	if len(in.Rest) == 0 {
		return c, false, nil
	}
	if r.done {
		return c, false, fmt.Errorf("%w: %d bytes after a split", errBadEntry, len(in.Rest))
	}
	c.kind, c.revision = commandKind(in.Byte()), int64(in.Uvarint())
	switch c.kind {
	case commandResolve:
	case commandWrite:
		c.effects = r.body()
	case commandTxn:
		c.metaIndex, c.effects = in.Uvarint(), r.body()
	case commandDeposit, commandDiscard:
		c.deposit, err = deposit.Decode(r.body())
	case commandSplit:
		r.done, c.metaIndex, c.split = true, in.Uvarint(), new(placementpb.DecidedSplit)
		err = proto.Unmarshal(r.body(), c.split)
		in.Bad = in.Bad || c.split.Left == nil || c.split.Right == nil || len(c.split.Key) == 0
	case commandMerge:
		r.done, c.metaIndex, c.merge = true, in.Uvarint(), new(placementpb.Merge)
		err = proto.Unmarshal(r.body(), c.merge)
		in.Bad = in.Bad || c.merge.Merged == nil || c.merge.Right == nil || c.merge.Revision != c.revision
	default:
		return c, false, fmt.Errorf("%w: unknown command %d", errBadEntry, c.kind)
	}
	switch {
	case err != nil:
		return c, false, fmt.Errorf("%w: %s: %w", errBadEntry, c.kind, err)
	case in.Bad || c.revision < 0:
		return c, false, fmt.Errorf("%w: an incomplete %s at revision %d", errBadEntry, c.kind, c.revision)
	}
	return c, true, nil
}

// body takes a length and so many bytes.
func (r *entryReader) body() []byte {
	if length := r.in.Take(4); length != nil {
		return r.in.Take(uint64(binary.BigEndian.Uint32(length)))
	}
	return nil
}
