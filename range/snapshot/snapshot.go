// Package snapshot makes the state of a group on one node into a stream, and the stream
// into the state of a replica on another: the group's own rows, and for a range the
// versions of its span, as of one applied index. What else the engine has of them
// (events, the lease index, counts) is made anew from the versions.
//
//	Source     one view of the engine ─► chunks of 256 KiB, each with a checksum of all before
//	Incoming   chunks ─► tables beside the engine's, in bounded memory
//	Install    sync of everything before ─► one ingest in the place of what was there ─►
//	           events and lease index ─► counts
//
// A crash before the ingest leaves the replica as it was, one after it the new one, whose
// derived rows Recover completes at the start. The package starts nothing, and knows no
// network: who carries the chunks bounds their pace.
package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"google.golang.org/protobuf/encoding/protowire"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/fields"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// ErrPending says that a deletion of a span that touches the range is not written out
// yet, here. No snapshot can be installed before that, and none can be taken if the deletion
// begins before the range. Ask again.
var ErrPending = errors.New("snapshot: a large deletion of the span is still being written out")

// ErrStream says that a stream is damaged, cut off, or does not belong together.
var ErrStream = errors.New("snapshot: bad stream")

// ErrOverlap says that another replica of this node, or another snapshot that is being
// received, has keys of the span.
var ErrOverlap = errors.New("snapshot: the span is another replica's here")

// The version of a stream is the first byte of its first chunk.
const (
	streamVersion = 1
	// floorsStreamVersion adds Header.Floors.
	floorsStreamVersion = 2
)

// chunkBytes is the size at which a chunk is closed; a larger row has one of its own.
const chunkBytes = 256 << 10

// Header is what a stream says of itself before its rows.
type Header struct {
	// Message is raft's MsgSnap, whose metadata say of which index the rows are. It has
	// no data.
	Message *raftpb.Message
	// Group is the group's id.
	Group uint64
	// Span of the range's versions; HasData is false for the meta group, which has none.
	Span    rangepb.Span
	HasData bool
	// Floor is the revision from which on the versions are complete.
	Floor int64
	// Floors, if set, replaces Floor with a revision for each key.
	Floors *mvcc.Thresholds
	// Epoch is the range's. The receiver takes it from the descriptor, which comes before the
	// versions; it is 0 until then.
	Epoch uint64
	// Lost is that of the descriptor, and is known with Epoch.
	Lost *rangepb.LostRevisions
	// DiskBytes estimates what the versions take on the sender's disk. It is 0 if they are few.
	// It travels in the message's RejectHint, which raft does not read in a snapshot.
	DiskBytes int64
}

// maxDiskBytes keeps sums of Header.DiskBytes from overflowing.
const maxDiskBytes = 1 << 50

func (h *Header) String() string {
	md := h.Message.GetSnapshot().GetMetadata()
	return fmt.Sprintf("snapshot of group %d at index %d of term %d for replica %d", h.Group, md.GetIndex(), md.GetTerm(), h.Message.GetTo())
}

// lowestFloor returns the revision below which no version of the span is complete.
func (h *Header) lowestFloor() int64 {
	if h.Floors == nil {
		return h.Floor
	}
	return h.Floors.Lowest(h.Span.Start, h.Span.End)
}

// Index returns the index and term of the last entry whose effects are in the rows.
func (h *Header) Index() (index, term uint64) {
	md := h.Message.GetSnapshot().GetMetadata()
	return md.GetIndex(), md.GetTerm()
}

// A chunk is: kind (1) | body | CRC-32C (4, big endian) of all chunks so far without
// their sums. So a chunk that is lost, comes twice or elsewhere is found.
const (
	chunkHeader byte = 'h' // version (1) | header
	chunkRows   byte = 'r' // rows: key length | key | value length | value
	chunkEnd    byte = 'e' // number of rows | their bytes
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// sum is the checksum of a stream so far.
type sum uint32

// seal appends the sum to the chunk that begins at base in b.
func (s *sum) seal(b *[]byte, base int) {
	*s = sum(crc32.Update(uint32(*s), castagnoli, (*b)[base:]))
	*b = binary.BigEndian.AppendUint32(*b, uint32(*s))
}

// open checks a chunk and returns its kind and body.
func (s *sum) open(chunk []byte) (kind byte, body []byte, err error) {
	n := len(chunk) - 4
	if n < 1 {
		return 0, nil, fmt.Errorf("%w: a chunk of %d bytes", ErrStream, len(chunk))
	}
	next := crc32.Update(uint32(*s), castagnoli, chunk[:n])
	if next != binary.BigEndian.Uint32(chunk[n:]) {
		return 0, nil, fmt.Errorf("%w: a checksum does not match", ErrStream)
	}
	*s = sum(next)
	return chunk[0], chunk[1:n], nil
}

// append encodes the header in the oldest version that can hold it.
func (h *Header) append(dst []byte) ([]byte, error) {
	message := proto.CloneOf(h.Message)
	if h.DiskBytes > 0 {
		message.RejectHint = new(uint64(h.DiskBytes))
	}
	m, err := proto.MarshalOptions{Deterministic: true}.Marshal(message)
	if err != nil {
		return nil, fmt.Errorf("snapshot: encode %v: %w", h.Message, err)
	}
	if h.Floors == nil {
		dst = append(dst, streamVersion)
	} else {
		dst = protowire.AppendBytes(append(dst, floorsStreamVersion), h.Floors.Encode())
	}
	dst = binary.AppendUvarint(dst, h.Group)
	dst = binary.AppendUvarint(dst, uint64(h.Floor))
	dst = binary.AppendUvarint(dst, protowire.EncodeBool(h.HasData))
	dst = protowire.AppendBytes(dst, h.Span.Start)
	dst = protowire.AppendBytes(dst, h.Span.End)
	return protowire.AppendBytes(dst, m), nil
}

// decodeHeader reads a header of any version.
func decodeHeader(body []byte) (*Header, error) {
	if len(body) > 0 && body[0] > floorsStreamVersion {
		return nil, &durable.NewerFormatError{What: "snapshot stream", Format: uint32(body[0]), Known: floorsStreamVersion}
	}
	if len(body) < 1 || body[0] < streamVersion {
		return nil, fmt.Errorf("%w: no header", ErrStream)
	}
	f, h := &fields.Reader{Rest: body[1:]}, &Header{}
	if body[0] == floorsStreamVersion {
		floors, err := mvcc.DecodeThresholds(f.Bytes())
		h.Floors, f.Bad = &floors, f.Bad || err != nil
	}
	h.Group, h.Floor = f.Uvarint(), int64(f.Uvarint())
	hasData := f.Uvarint()
	h.HasData = hasData == 1
	h.Span.Start = append([]byte(nil), f.Bytes()...)
	h.Span.End = append([]byte(nil), f.Bytes()...)
	h.Message = new(raftpb.Message)
	if err := proto.Unmarshal(f.Bytes(), h.Message); err != nil {
		return nil, fmt.Errorf("%w: header: %w", ErrStream, err)
	}
	h.DiskBytes = int64(min(h.Message.GetRejectHint(), maxDiskBytes))
	h.Message.RejectHint = nil
	index, term := h.Index()
	if !f.Done() || hasData > 1 || h.Floor < 0 || h.Message.GetType() != raftpb.MsgSnap || index == 0 || term == 0 ||
		len(h.Message.GetSnapshot().GetData()) > 0 || len(h.Message.GetSnapshot().GetMetadata().GetConfState().GetVoters()) == 0 {
		return nil, fmt.Errorf("%w: malformed header", ErrStream)
	}
	return h, nil
}
