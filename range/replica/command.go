package replica

import (
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/durable"
	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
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
	switch k {
	case commandWrite:
		return "write"
	case commandResolve:
		return "resolve"
	case commandTxn:
		return "txn"
	case commandSplit:
		return "split"
	case commandMerge:
		return "merge"
	case commandDeposit:
		return "deposit"
	case commandDiscard:
		return "discard"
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

// appendWrite appends a write command whose effects are not encoded yet.
func appendWrite(dst []byte, revision int64, effects []mvcc.Effect) []byte {
	dst = append(dst, byte(commandWrite))
	dst = binary.AppendUvarint(dst, uint64(revision))
	at := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	dst = mvcc.AppendEffects(dst, effects)
	binary.BigEndian.PutUint32(dst[at:], uint32(len(dst)-at-4))
	return dst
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
	if c.kind == commandSplit || c.kind == commandMerge {
		body := proto.Message(c.split)
		if c.kind == commandMerge {
			body = c.merge
		}
		out, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(dst, body)
		if err != nil {
			panic(fmt.Sprintf("replica: encode %s: %v", c.kind, err))
		}
		dst = out
	} else if c.kind == commandDeposit || c.kind == commandDiscard {
		dst = c.deposit.Append(dst)
	} else {
		dst = append(dst, c.effects...)
	}
	binary.BigEndian.PutUint32(dst[at:], uint32(len(dst)-at-4))
	return dst
}

// entryReader decodes an entry step by step without allocating per command.
type entryReader struct {
	entryHeader
	rest []byte
	done bool // a split was read: nothing may follow
}

// openEntry decodes the header of an entry. Errors: errBadEntry,
// *durable.NewerFormatError.
func openEntry(data []byte) (entryReader, error) {
	var r entryReader
	if len(data) > maxEntryBytes {
		return r, fmt.Errorf("%w: %d bytes", errBadEntry, len(data))
	}
	if len(data) == 0 {
		return r, fmt.Errorf("%w: empty", errBadEntry)
	}
	if data[0] > entryFormat {
		return r, &durable.NewerFormatError{What: "raft entry", Format: uint32(data[0]), Known: entryFormat}
	}
	if data[0] != entryFormat {
		return r, fmt.Errorf("%w: format %d", errBadEntry, data[0])
	}
	r.rest = data[1:]
	for _, f := range []*uint64{&r.term, &r.epoch, &r.seq} {
		var err error
		if *f, err = r.uvarint(); err != nil {
			return r, err
		}
	}
	return r, nil
}

// next decodes the next command. ok is false at the end of the entry.
func (r *entryReader) next() (c command, ok bool, err error) {
	if len(r.rest) == 0 {
		return c, false, nil
	}
	if r.done {
		return c, false, fmt.Errorf("%w: %d bytes after a split", errBadEntry, len(r.rest))
	}
	c.kind = commandKind(r.rest[0])
	r.rest = r.rest[1:]
	rev, err := r.uvarint()
	if err != nil {
		return c, false, err
	}
	c.revision = int64(rev)
	if c.revision < 0 {
		return c, false, fmt.Errorf("%w: revision %d", errBadEntry, rev)
	}
	switch c.kind {
	case commandResolve:
		return c, true, nil
	case commandWrite, commandDeposit, commandDiscard:
	case commandTxn, commandSplit, commandMerge:
		if c.metaIndex, err = r.uvarint(); err != nil {
			return c, false, err
		}
	default:
		return c, false, fmt.Errorf("%w: unknown command %d", errBadEntry, c.kind)
	}
	body, err := r.body()
	if err != nil {
		return c, false, err
	}
	if c.kind == commandMerge {
		r.done, c.merge = true, new(placementpb.Merge)
		if err := proto.Unmarshal(body, c.merge); err != nil || c.merge.Merged == nil || c.merge.Right == nil || c.merge.Revision != c.revision {
			return c, false, fmt.Errorf("%w: unreadable or incomplete merge", errBadEntry)
		}
		return c, true, nil
	}
	if c.kind == commandDeposit || c.kind == commandDiscard {
		if c.deposit, err = deposit.Decode(body); err != nil {
			return c, false, fmt.Errorf("%w: %w", errBadEntry, err)
		}
		return c, true, nil
	}
	if c.kind != commandSplit {
		c.effects = body
		return c, true, nil
	}
	r.done = true
	c.split = new(placementpb.DecidedSplit)
	if err := proto.Unmarshal(body, c.split); err != nil {
		return c, false, fmt.Errorf("%w: split: %v", errBadEntry, err)
	}
	if c.split.Left == nil || c.split.Right == nil || len(c.split.Key) == 0 {
		return c, false, fmt.Errorf("%w: incomplete split", errBadEntry)
	}
	return c, true, nil
}

func (r *entryReader) uvarint() (uint64, error) {
	v, n := binary.Uvarint(r.rest)
	if n <= 0 {
		return 0, fmt.Errorf("%w: bad number", errBadEntry)
	}
	r.rest = r.rest[n:]
	return v, nil
}

func (r *entryReader) body() ([]byte, error) {
	if len(r.rest) < 4 {
		return nil, fmt.Errorf("%w: truncated length", errBadEntry)
	}
	n := binary.BigEndian.Uint32(r.rest)
	if uint64(n) > uint64(len(r.rest)-4) {
		return nil, fmt.Errorf("%w: %d bytes announced, %d left", errBadEntry, n, len(r.rest)-4)
	}
	body := r.rest[4 : 4+n : 4+n]
	r.rest = r.rest[4+n:]
	return body, nil
}
