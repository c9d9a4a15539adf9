package snapshot

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/fields"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// maxGroupRows bounds a range's own rows, which are kept in memory until the install. The meta
// group has no bound: its rows include decided transactions of up to 1 GiB each, every replica
// holds them in memory anyway, and a replica that rejected them might be needed for the quorum.
const maxGroupRows = 256 << 20

// Incoming takes a stream on the receiver's side: it checks it and puts its versions
// into tables in a directory of its own, on the engine's file system. Not safe for
// concurrent use.
type Incoming struct {
	// Rest is called between the steps of an install, which may be many. At first it does nothing.
	Rest func()
	// Absorbs is the local range, if any, that was merged into the snapshot's. Install replaces it
	// with a tombstone. The caller has stopped it.
	Absorbs uint64
	// ExciseGroup has Remove drop the group's rows from the tables instead of hiding them. A crash
	// may then leave the replica without its versions, so the caller has marked it as corrupt. The
	// caller has also checked the excise.
	ExciseGroup bool
	// Clips, if it is set, is the descriptor of a replica that Remove keeps. It loses only the span,
	// which has its upper keys, and gets no tombstone.
	Clips *rangepb.RangeDescriptor
	// ClipAt is given the stream's descriptor. If it returns a key of that span, the
	// replica is installed clipped there (R11), and the header's span ends there from then on. At first it returns none.
	ClipAt func(*rangepb.RangeDescriptor) (end []byte, err error)
	// SortBytes is the memory for sorting the indexes. NewIncoming sets it.
	SortBytes int

	fs   vfs.FS
	dir  string
	opts sstable.WriterOptions

	excises ExciseChecker

	header *Header
	sum    sum
	done   bool

	rows, bytes  uint64
	groupRows    []raftlog.Row
	groupBytes   int
	last         []byte // key
	lower, upper []byte // of the versions
	keptUpper    []byte // of those that are installed
	descriptor   bool

	// step is told of each step of an install; for tests.
	step func(step string)

	versions     engine.Tables
	scratchFiles int
	// outline is that of the versions in the tables.
	outline mvcc.Outline
	// patch is nil unless the tables have only the differences from the local replica.
	patch *patch
}

// NewIncoming returns what takes one stream. dir is on the file system of db, and is made; it
// must not exist. opts are those that db was opened with.
func NewIncoming(db *pebble.DB, opts *pebble.Options, excises ExciseChecker, dir string) (*Incoming, error) {
	if err := opts.FS.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("snapshot: %w", err)
	}
	opts = opts.Clone()
	opts.EnsureDefaults()
	in := &Incoming{fs: opts.FS, dir: dir, excises: excises, opts: opts.MakeWriterOptions(len(opts.Levels)-1, db.TableFormat())}
	in.Rest, in.step, in.ClipAt = func() {}, func(string) {}, func(*rangepb.RangeDescriptor) ([]byte, error) { return nil, nil }
	in.SortBytes = int(min(opts.MemTableSize, maxSortBytes))
	in.versions = in.newTables("versions")
	in.outline.Create = in.createScratch
	return in, nil
}

// newTables returns the writer of the tables whose names begin with a word.
func (in *Incoming) newTables(name string) engine.Tables {
	return engine.Tables{FS: in.fs, Prefix: in.fs.PathJoin(in.dir, name), Options: in.opts, BytesPerSync: 512 << 10}
}

// Header is what the stream says of itself, nil before its first chunk. Who takes a
// stream asks then whether its replica wants it.
func (in *Incoming) Header() *Header { return in.header }

// Done says whether the stream is complete.
func (in *Incoming) Done() bool { return in.done }

// DiskBytes returns about how much of the stream is on the disk.
func (in *Incoming) DiskBytes() int64 { return in.versions.FileBytes() + in.outline.FileBytes() }

// Take takes the next chunk. Errors: ErrStream, *durable.NewerFormatError, those of the
// file system. After an error the stream is worth nothing: Discard it.
func (in *Incoming) Take(chunk []byte) (err error) {
	if in.patch != nil {
		defer func() { err = errors.Join(err, in.patch.endChunk()) }()
	}
	if in.done {
		return fmt.Errorf("%w: more than its end", ErrStream)
	}
	kind, body, err := in.sum.open(chunk)
	if err != nil {
		return err
	}
	switch {
	case kind == chunkHeader && in.header == nil:
		return in.begin(body)
	case kind == chunkRows && in.header != nil:
		return in.takeRows(body)
	case kind == chunkEnd && in.header != nil:
		return in.end(body)
	}
	return fmt.Errorf("%w: a chunk of kind %q here", ErrStream, kind)
}

func (in *Incoming) begin(body []byte) error {
	h, err := decodeHeader(body)
	if err != nil {
		return err
	}
	if h.HasData == (h.Group == durable.MetaGroupID) {
		return fmt.Errorf("%w: versions of group %d", ErrStream, h.Group)
	}
	in.lower, in.upper = VersionsOf(h.Span)
	in.header, in.keptUpper = h, in.upper
	return nil
}

func (in *Incoming) takeRows(body []byte) error {
	f := &fields.Reader{Rest: body}
	for len(f.Rest) > 0 {
		before := len(f.Rest)
		key, value := f.Bytes(), f.Bytes()
		if f.Bad || bytes.Compare(key, in.last) <= 0 {
			return fmt.Errorf("%w: row %x after %x", ErrStream, key, in.last)
		}
		in.last = append(in.last[:0], key...)
		in.rows++
		in.bytes += uint64(before - len(f.Rest))
		var err error
		switch {
		case in.header.HasData && bytes.Compare(in.lower, key) <= 0 && bytes.Compare(key, in.upper) < 0:
			if bytes.Compare(key, in.keptUpper) < 0 {
				err = in.addVersion(key, value)
			}
		case len(key) >= 10 && bytes.Equal(key[:9], durable.GroupKey(in.header.Group, 0)[:9]):
			err = in.addGroupRow(key, value)
		default:
			err = fmt.Errorf("%w: row %x is not of it", ErrStream, key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (in *Incoming) addGroupRow(key, value []byte) error {
	index, term := in.header.Index()
	switch kind := key[9]; kind {
	case durable.KindApplied:
		a, err := raftlog.DecodeApplied(key, value)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrStream, err)
		}
		if a.Index != index || a.Term != term {
			return fmt.Errorf("%w: applied is (%d,%d), announced was (%d,%d)", ErrStream, a.Index, a.Term, index, term)
		}
	case durable.KindDescriptor:
		desc, err := replica.DecodeDescriptor(key, value)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrStream, err)
		}
		if desc.RangeId != in.header.Group || !bytes.Equal(desc.Start, in.header.Span.Start) || !bytes.Equal(desc.End, in.header.Span.End) {
			return fmt.Errorf("%w: descriptor %v, announced was %v", ErrStream, desc, in.header.Span)
		}
		in.descriptor, in.header.Epoch = true, desc.Epoch
		in.header.Lost = desc.Lost
		if value, err = in.clipStream(desc, value); err != nil {
			return err
		}
	case durable.KindConfState, durable.KindState:
	default:
		return fmt.Errorf("%w: row of kind %q", ErrStream, kind)
	}
	if in.groupBytes += len(key) + len(value); in.header.HasData && in.groupBytes > maxGroupRows {
		return fmt.Errorf("%w: %d bytes of the group's own rows", ErrStream, in.groupBytes)
	}
	in.groupRows = append(in.groupRows, raftlog.Row{Key: bytes.Clone(key), Value: bytes.Clone(value)})
	return nil
}

func (in *Incoming) addVersion(key, value []byte) error {
	switch isHead := mvcc.IsHeadKey(key); {
	case in.patch != nil && isHead:
		return nil
	case in.patch != nil:
		return in.patch.add(key, value, in.keptUpper)
	case !isHead:
		in.outline.Add(key, value)
	}
	return in.versions.Set(key, value)
}

func (in *Incoming) end(body []byte) error {
	f := &fields.Reader{Rest: body}
	if rows, size := f.Uvarint(), f.Uvarint(); !f.Done() || rows != in.rows || size != in.bytes {
		return fmt.Errorf("%w: %d rows of %d bytes came, sent were %d of %d", ErrStream, in.rows, in.bytes, rows, size)
	}
	has := func(kind byte) bool {
		return slices.ContainsFunc(in.groupRows, func(r raftlog.Row) bool { return bytes.Equal(r.Key, durable.GroupKey(in.header.Group, kind)) })
	}
	if !has(durable.KindApplied) || !has(durable.KindConfState) || in.descriptor != in.header.HasData {
		return fmt.Errorf("%w: rows of the group are missing", ErrStream)
	}
	if in.patch != nil {
		if err := in.patch.deleteBelow(in.keptUpper, in.keptUpper); err != nil {
			return err
		}
	}
	if err := in.versions.CloseTable(); err != nil {
		return err
	}
	in.done = true
	return nil
}

// Discard removes what was written. After Install there is nothing left to remove but the
// directory.
func (in *Incoming) Discard() error {
	in.closeOutlines()
	return errors.Join(in.versions.CloseTable(), in.fs.RemoveAll(in.dir))
}

func (in *Incoming) closeOutlines() {
	in.outline.Close()
	if in.patch != nil {
		in.patch.changed.Close()
	}
}
