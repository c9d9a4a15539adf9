package snapshot

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// Source is the state of a group as of one view of the engine, as a stream of chunks. It
// keeps the view open until Close, and one chunk in memory. Not safe for concurrent use.
type Source struct {
	// ChunkBytes is the size at which a chunk is closed, at least 2; 0: 256 KiB.
	ChunkBytes int

	header *Header
	floors mvcc.Thresholds // 0 outside the span
	view   pebble.Reader
	parts  []part           // still to be read
	it     *pebble.Iterator // at the next row of the first part, or nil
	// tombstones are those of the view's pending deletions.
	tombstones *mvcc.PendingTombstones

	sum         sum
	began, done bool
	rows, bytes uint64
	// versionBytes is the uncompressed size of the versions among those rows.
	versionBytes int64
}

// part is a span of rows that a snapshot takes as they are.
type part struct {
	lower, upper []byte
	versions     bool
}

// NewSource freezes a view of the group that the message (raft's MsgSnap) is about, which must have
// committed what the message names. The view keeps the keys that the range splits off later, even if
// the node then excises them. The errors are ErrPending and those of damage.
func NewSource(db *pebble.DB, group uint64, m *raftpb.Message) (_ *Source, err error) {
	s := &Source{header: &Header{Group: group}, tombstones: &mvcc.PendingTombstones{}}
	if s.view, err = engine.Freeze(db); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Close())
		}
	}()
	md, err := raftlog.ReadMetadata(s.view, group)
	if err != nil {
		return nil, err
	}
	if named := m.GetSnapshot().GetMetadata(); md.GetIndex() < named.GetIndex() {
		return nil, fmt.Errorf("snapshot of group %d: applied is %d, wanted is %d", group, md.GetIndex(), named.GetIndex())
	}
	for _, kind := range []byte{durable.KindApplied, durable.KindConfState, durable.KindDescriptor, durable.KindState} {
		s.parts = append(s.parts, part{lower: durable.GroupKey(group, kind), upper: durable.GroupKey(group, kind+1)})
	}
	if group != durable.MetaGroupID {
		if err := s.addVersions(group); err != nil {
			return nil, err
		}
	}
	s.header.Message = proto.CloneOf(m)
	s.header.Message.Snapshot = &raftpb.Snapshot{Metadata: md}
	return s, nil
}

// addVersions adds the versions of the range, and their GC thresholds.
func (s *Source) addVersions(group uint64) error {
	saved, err := replica.Load(s.view, group)
	if err != nil {
		return err
	}
	span := saved.Descriptor.Span()
	if s.tombstones, err = mvcc.NewPendingTombstones(s.view, span.Start, span.End); errors.Is(err, mvcc.ErrPending) {
		return fmt.Errorf("snapshot of range %d: %w", group, ErrPending)
	} else if err != nil {
		return err
	}
	if s.floors, err = mvcc.ThresholdsIn(s.view); err != nil {
		return err
	}
	s.floors = mvcc.MinThresholds(s.floors, mvcc.ThresholdsWithin(span.Start, span.End, mvcc.UnboundedThreshold, 0))
	lower, upper := VersionsOf(span)
	s.parts = append(s.parts, part{lower: lower, upper: upper, versions: true})
	s.header.Span, s.header.HasData, s.header.Floor = span, true, s.floors.Highest(span.Start, span.End)
	return nil
}

// VersionsOf returns the bounds of the engine rows that hold a span's versions.
func VersionsOf(s rangepb.Span) (lower, upper []byte) {
	if len(s.End) == 0 {
		s.End = nil // mvcc's end of the keyspace
	}
	return mvcc.VersionSpan(s.Start, s.End)
}

// Header says what the stream is of. Its DiskBytes may be set before the first Next.
func (s *Source) Header() *Header { return s.header }

// VersionBytes returns the size of the stored versions that the chunks so far have held, before compression.
// After the last chunk it is the size of the range.
func (s *Source) VersionBytes() int64 { return s.versionBytes }

// Next appends the next chunk to dst, and says whether it is the last one. After the
// last one there is none.
func (s *Source) Next(dst []byte) (chunk []byte, last bool, err error) {
	if s.done {
		return nil, true, fmt.Errorf("%w: nothing comes after its end", ErrStream)
	}
	base := len(dst)
	seal := func(b []byte) []byte { s.sum.seal(&b, base); return b }
	if !s.began {
		s.began = true
		if h := s.header; s.floors.Lowest(h.Span.Start, h.Span.End) < h.Floor {
			h.Floors = &s.floors
		}
		b, err := s.header.append(append(dst, chunkHeader))
		if err != nil {
			return nil, false, err
		}
		return seal(b), false, nil
	}
	b := append(dst, chunkRows)
	for len(b)-base < cmp.Or(s.ChunkBytes, chunkBytes) && len(s.parts) > 0 {
		if b, err = s.appendNext(b); err != nil {
			return nil, false, fmt.Errorf("%s: %w", s.header, err)
		}
	}
	if len(b)-base > 1 {
		return seal(b), false, nil
	}
	s.done = true
	b = append(b[:base], chunkEnd)
	b = binary.AppendUvarint(b, s.rows)
	b = binary.AppendUvarint(b, s.bytes)
	return seal(b), true, nil
}

func (s *Source) appendRow(b, key, value []byte) []byte {
	before := len(b)
	b = protowire.AppendBytes(protowire.AppendBytes(b, key), value)
	s.rows++
	s.bytes += uint64(len(b) - before)
	return b
}

// appendNext appends the next row of the first part, after any pending tombstone above it, or else ends that part.
func (s *Source) appendNext(b []byte) (_ []byte, err error) {
	if s.it == nil {
		p := s.parts[0]
		if s.it, err = s.view.NewIter(&pebble.IterOptions{LowerBound: p.lower, UpperBound: p.upper, SkipPoint: mvcc.IsHeadKey}); err != nil {
			return nil, err
		}
		s.it.First()
	}
	if !s.it.Valid() {
		err = errors.Join(s.it.Error(), s.it.Close())
		s.it, s.parts = nil, s.parts[1:]
		return b, err
	}
	value, err := s.it.ValueAndErr()
	if err != nil {
		return nil, err
	}
	if key, tombstone := s.tombstones.Above(s.it.Key(), value); key != nil {
		b = s.appendRow(b, key, tombstone)
	}
	b = s.appendRow(b, s.it.Key(), value)
	if s.parts[0].versions {
		s.versionBytes += int64(len(s.it.Key()) + mvcc.RawRowLen(value))
	}
	s.it.Next()
	return b, nil
}

// Close releases the view. It must be called exactly once.
func (s *Source) Close() (err error) {
	if s.it != nil {
		err = s.it.Close()
	}
	return errors.Join(err, s.view.Close())
}
