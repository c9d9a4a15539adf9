package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/proto/fields"
)

// A frame is what one node sends to another at once:
//
//	version (1) | cluster (8) | from node (8) | to node (8) | messages | CRC-32C (4)
//
// Numbers in it are big endian, those of messages varints. A message is
//
//	group | type (1) | fields (bitmap) | the numbers that are not 0, in order |
//	context, if any: length, bytes | entries, if any: count, then type (1) | term | length | bytes
//
// Entries follow on the message's index, so theirs are not in it. A heartbeat has a dozen
// bytes: ten thousand groups' fit a frame. Protobuf's reflection would cost more than the
// stream.
const (
	frameVersion = 1
	frameHeader  = 1 + 3*8
	frameTrailer = 4

	// maxEntries of a message: raft sends 256 KiB at once. An entry of a few bytes takes
	// forty times as much memory.
	maxEntries = 1 << 16

	// riderType, which Raft does not have, marks a rider. Its term is the conversation, its index the position
	// and its context the data.
	riderType raftpb.MessageType = 255
)

// errFrame says that a frame is damaged or no frame.
var errFrame = errors.New("bad frame")

// errNewerVersion says that a frame is of a protocol that this release does not know.
var errNewerVersion = errors.New("frame of a newer protocol")

// envelope says who sends a frame to whom.
type envelope struct{ cluster, from, to uint64 }

// The first bits of the bitmap of fields stand for the numbers of a message, in the order of appendMessage.
const (
	numbers = 8

	fieldReject  = 1 << numbers
	fieldContext = fieldReject << 1
	fieldEntries = fieldContext << 1
	knownFields  = fieldEntries<<1 - 1
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// beginFrame appends the header of a frame.
func beginFrame(dst []byte, e envelope) []byte {
	dst = append(dst, frameVersion)
	dst = binary.BigEndian.AppendUint64(dst, e.cluster)
	dst = binary.BigEndian.AppendUint64(dst, e.from)
	return binary.BigEndian.AppendUint64(dst, e.to)
}

// sealFrame appends the checksum of a frame, which is all of b.
func sealFrame(b []byte) []byte {
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// sizeOf estimates the bytes of a message, from above but for varints of its numbers,
// and what it holds in memory.
func sizeOf(m *raftpb.Message) int {
	size := 48 + len(m.GetContext())
	for _, e := range m.GetEntries() {
		size += 16 + len(e.GetData())
	}
	return size
}

// appendMessage appends a message of a group to a frame.
func appendMessage(dst []byte, group uint64, m *raftpb.Message) []byte {
	values := [numbers]uint64{m.GetFrom(), m.GetTo(), m.GetTerm(), m.GetLogTerm(), m.GetIndex(),
		m.GetCommit(), m.GetVote(), m.GetRejectHint()}
	var fields uint64
	for i, v := range values {
		if v != 0 {
			fields |= 1 << i
		}
	}
	if m.GetReject() {
		fields |= fieldReject
	}
	if len(m.GetContext()) > 0 {
		fields |= fieldContext
	}
	if len(m.GetEntries()) > 0 {
		fields |= fieldEntries
	}
	dst = binary.AppendUvarint(dst, group)
	dst = append(dst, byte(m.GetType()))
	dst = binary.AppendUvarint(dst, fields)
	for _, v := range values {
		if v != 0 {
			dst = binary.AppendUvarint(dst, v)
		}
	}
	if fields&fieldContext != 0 {
		dst = binary.AppendUvarint(dst, uint64(len(m.GetContext())))
		dst = append(dst, m.GetContext()...)
	}
	if fields&fieldEntries != 0 {
		dst = binary.AppendUvarint(dst, uint64(len(m.GetEntries())))
		for i, e := range m.GetEntries() {
			if e.GetIndex() != m.GetIndex()+1+uint64(i) {
				panic(fmt.Sprintf("transport: group %d: entry %d of a message is %d, after %d", group, i, e.GetIndex(), m.GetIndex()))
			}
			dst = append(dst, byte(e.GetType()))
			dst = binary.AppendUvarint(dst, e.GetTerm())
			dst = binary.AppendUvarint(dst, uint64(len(e.GetData())))
			dst = appendYielding(dst, e.GetData())
		}
	}
	return dst
}

// openFrame checks a frame and returns who sent it to whom, and its messages, which alias
// it.
func openFrame(b []byte) (e envelope, messages []byte, err error) {
	if len(b) > 0 && b[0] > frameVersion {
		return e, nil, fmt.Errorf("%w: version %d; this release knows %d", errNewerVersion, b[0], frameVersion)
	}
	if len(b) < frameHeader+frameTrailer || b[0] != frameVersion {
		return e, nil, fmt.Errorf("%w of %d bytes", errFrame, len(b))
	}
	body, sum := b[:len(b)-frameTrailer], binary.BigEndian.Uint32(b[len(b)-frameTrailer:])
	if crc32.Checksum(body, castagnoli) != sum {
		return e, nil, fmt.Errorf("%w: its checksum does not match", errFrame)
	}
	e.cluster = binary.BigEndian.Uint64(b[1:])
	e.from = binary.BigEndian.Uint64(b[9:])
	e.to = binary.BigEndian.Uint64(b[17:])
	return e, body[frameHeader:], nil
}

// inbound is a message with room for what its fields point to: one allocation.
type inbound struct {
	raftpb.Message
	numbers [numbers]uint64
	typ     raftpb.MessageType
	reject  bool
}

// inboundEntry likewise.
type inboundEntry struct {
	raftpb.Entry
	index, term uint64
	typ         raftpb.EntryType
}

// decoder reads the messages of a frame. A frame is from another node: no length in it
// is believed beyond the bytes that are there.
type decoder struct{ fields.Reader }

// bytes returns a copy, so that a message keeps no frame in memory.
func (d *decoder) bytes() []byte { return appendYielding(nil, d.Bytes()) }

// next returns the next message. ok is false at the end.
func (d *decoder) next() (group uint64, m *raftpb.Message, ok bool, err error) {
	if len(d.Rest) == 0 {
		return 0, nil, false, nil
	}
	in := new(inbound)
	group = d.Uvarint()
	in.typ = raftpb.MessageType(d.Byte())
	fields := d.Uvarint()
	if fields&^knownFields != 0 {
		return 0, nil, false, fmt.Errorf("%w: a message has fields %#x", errFrame, fields)
	}
	in.Type = &in.typ
	for i, field := range [numbers]**uint64{&in.From, &in.To, &in.Term, &in.LogTerm, &in.Index, &in.Commit, &in.Vote, &in.RejectHint} {
		if fields&(1<<i) == 0 {
			continue
		}
		if in.numbers[i] = d.Uvarint(); in.numbers[i] == 0 {
			d.Bad = true
		}
		*field = &in.numbers[i]
	}
	if fields&fieldReject != 0 {
		in.reject = true
		in.Reject = &in.reject
	}
	if fields&fieldContext != 0 {
		if in.Context = d.bytes(); in.Context == nil {
			d.Bad = true
		}
	}
	if fields&fieldEntries != 0 {
		in.Entries = d.entries(in.GetIndex())
	}
	if d.Bad {
		return 0, nil, false, fmt.Errorf("%w: a message is cut off or malformed", errFrame)
	}
	return group, &in.Message, true, nil
}

func (d *decoder) entries(before uint64) []*raftpb.Entry {
	const minEntrySize = 3
	count := d.Uvarint()
	if count == 0 || count > maxEntries || count > uint64(len(d.Rest)/minEntrySize) || before+count < before {
		d.Bad = true
		return nil
	}
	room := make([]inboundEntry, count)
	out := make([]*raftpb.Entry, count)
	for i := range room {
		e := &room[i]
		e.index = before + 1 + uint64(i)
		e.typ = raftpb.EntryType(d.Byte())
		e.term = d.Uvarint()
		e.Data = d.bytes()
		e.Index, e.Term, e.Type = &e.index, &e.term, &e.typ
		out[i] = &e.Entry
		if d.Bad {
			return nil
		}
	}
	return out
}
