// Package rangewire turns what ranges are asked and say (mvcc, and the Go values of
// rangepb) into the messages of rangepb.Ranges and back. Both sides of the border between
// proxy and range use it, and only for ranges on another node: on the same node values
// are passed as they are.
//
// What it decodes may come from a peer that lies: a fault is an error, never a panic nor
// an allocation that the size of the input does not justify. Whether keys lie where they
// should is for the caller to check.
package rangewire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/fields"
	"github.com/hawser-kv/hawser/proto/importmark"
)

// ErrMalformed is returned for bytes that no node writes.
var ErrMalformed = errors.New("rangewire: malformed message")

// Rows, events and hash entries are packed one after the other, all numbers uvarints:
//
//	row    key length, key | create revision | mod revision | version | lease | value length, value
//	event  flags | revision | sub | key length, key | [span end length, end]
//	       | [create revision | version | lease | value length, value]
//	       | [create revision | mod revision | version | lease | value length, value]
//	entry  revision | sub | crc | length | flags
//
// The key of an event is followed by an end if it is the deletion of a span, and by the
// rest if it is no deletion. The last part is the previous version, if a flag says so.
// A 0 and the source revision precede the create revision of a version that has one.
const (
	minRowBytes   = 6
	minEventBytes = 4
)

const (
	eventDelete byte = 1 << iota
	eventSpan
	eventSpanEnd
	eventPrevious
	// The next two bits are the origin of a put.
	eventOriginShift = iota

	knownEventFlags = 3<<eventOriginShift | eventDelete | eventSpan | eventSpanEnd | eventPrevious
)

const (
	entryLive byte = 1 << iota
	entryOnlyIfEmpty

	knownEntryFlags = entryLive | entryOnlyIfEmpty
)

// AppendRow appends a key-value; keysOnly leaves the value out.
func AppendRow(dst []byte, kv *mvccpb.KeyValue, keysOnly bool) []byte {
	return appendVersion(appendBytes(dst, kv.Key), kv, keysOnly)
}

// appendVersion appends a row without its key.
func appendVersion(dst []byte, kv *mvccpb.KeyValue, keysOnly bool) []byte {
	dst = appendCreation(dst, kv)
	dst = binary.AppendUvarint(dst, uint64(kv.ModRevision))
	dst = binary.AppendUvarint(dst, uint64(kv.Version))
	dst = binary.AppendUvarint(dst, uint64(kv.Lease))
	if keysOnly {
		return append(dst, 0)
	}
	return appendBytes(dst, kv.Value)
}

// appendCreation appends the create revision, after any source revision.
func appendCreation(dst []byte, kv *mvccpb.KeyValue) []byte {
	if source := importmark.SourceOf(kv); source != 0 {
		dst = binary.AppendUvarint(append(dst, 0), uint64(source))
	}
	return binary.AppendUvarint(dst, uint64(kv.CreateRevision))
}

// creation is the inverse of appendCreation.
func (d *decoder) creation(kv *mvccpb.KeyValue) {
	if len(d.Rest) > 0 && d.Rest[0] == 0 {
		d.Rest = d.Rest[1:]
		importmark.SetSource(kv, d.positive())
	}
	kv.CreateRevision = d.positive()
}

// DecodeRows decodes rows. Keys and values alias b.
func DecodeRows(b []byte) ([]*mvccpb.KeyValue, error) {
	d := decoder{fields.Reader{Rest: b}}
	all := make([]mvccpb.KeyValue, 0, capacity(len(b), minRowBytes))
	for len(d.Rest) > 0 && !d.Bad {
		all = append(all, mvccpb.KeyValue{})
		kv := &all[len(all)-1]
		kv.Key = d.Bytes()
		d.version(kv)
	}
	if d.Bad {
		return nil, fmt.Errorf("%w: row %d", ErrMalformed, len(all))
	}
	rows := make([]*mvccpb.KeyValue, len(all))
	for i := range all {
		rows[i] = &all[i]
	}
	return rows, nil
}

// version reads the rest of a row whose key is in kv.
func (d *decoder) version(kv *mvccpb.KeyValue) {
	d.creation(kv)
	kv.ModRevision, kv.Version = d.positive(), d.positive()
	kv.Lease = int64(d.Uvarint())
	if kv.Value = d.Bytes(); len(kv.Value) == 0 {
		kv.Value = nil
	}
	d.Bad = d.Bad || len(kv.Key) == 0 || kv.CreateRevision > kv.ModRevision
}

// AppendEventWithPrevious appends an event and its previous version, which may be nil.
func AppendEventWithPrevious(dst []byte, e *mvcc.Event, previous *mvccpb.KeyValue) []byte {
	flagsAt := len(dst)
	if dst = AppendEvent(dst, e); previous == nil {
		return dst
	}
	dst[flagsAt] |= eventPrevious
	return appendVersion(dst, previous, false)
}

// AppendEvent appends an event, without its PrevKv.
func AppendEvent(dst []byte, e *mvcc.Event) []byte {
	flags := byte(e.Origin) << eventOriginShift
	if e.Delete {
		flags |= eventDelete
	}
	if e.Span {
		flags |= eventSpan
		if e.SpanEnd != nil {
			flags |= eventSpanEnd
		}
	}
	dst = append(dst, flags)
	dst = binary.AppendUvarint(dst, uint64(e.Revision))
	dst = binary.AppendUvarint(dst, uint64(e.Sub))
	dst = appendBytes(dst, e.Kv.Key)
	if flags&eventSpanEnd != 0 {
		dst = appendBytes(dst, e.SpanEnd)
	}
	if e.Delete {
		return dst
	}
	dst = appendCreation(dst, e.Kv)
	dst = binary.AppendUvarint(dst, uint64(e.Kv.Version))
	dst = binary.AppendUvarint(dst, uint64(e.Kv.Lease))
	return appendBytes(dst, e.Kv.Value)
}

// DecodeEvents decodes events, which come in the order of (revision, sub). Keys and values
// alias b.
func DecodeEvents(b []byte) ([]mvcc.Event, error) {
	d := decoder{fields.Reader{Rest: b}}
	events := make([]mvcc.Event, 0, capacity(len(b), minEventBytes))
	for len(d.Rest) > 0 && !d.Bad {
		e := d.event()
		if n := len(events); n > 0 && !d.Bad {
			last := &events[n-1]
			d.Bad = e.Revision < last.Revision || e.Revision == last.Revision && e.Sub <= last.Sub
		}
		events = append(events, e)
	}
	if d.Bad {
		return nil, fmt.Errorf("%w: event %d", ErrMalformed, len(events))
	}
	return events, nil
}

// SelectEvents returns the deletions of spans among some packed events, and the events of the wanted keys. That is b
// itself if it has no others, or is malformed.
func SelectEvents(b []byte, wanted func(key []byte) bool) []byte {
	var selected []byte
	d := decoder{fields.Reader{Rest: b}}
	from := 0 // The events from here on are wanted, and not copied yet.
	for len(d.Rest) > 0 && !d.Bad {
		at := len(b) - len(d.Rest)
		if e := d.event(); !e.Span && !wanted(e.Kv.Key) {
			selected = append(selected, b[from:at]...)
			from = len(b) - len(d.Rest)
		}
	}
	if from == 0 || d.Bad {
		return b
	}
	return append(selected, b[from:]...)
}

func (d *decoder) event() (e mvcc.Event) {
	flags := d.Byte()
	e.Delete, e.Span = flags&eventDelete != 0, flags&eventSpan != 0
	e.Revision, e.Sub = d.positive(), d.uint32()
	kv := &mvccpb.KeyValue{Key: d.Bytes(), ModRevision: e.Revision}
	e.Kv, e.Origin = kv, importmark.Origin(flags>>eventOriginShift)
	e.Origin.Mark(kv)
	d.Bad = d.Bad || e.Origin > importmark.ImportReplaced || e.Delete && e.Origin != importmark.Ordinary
	if flags&eventSpanEnd != 0 {
		e.SpanEnd = d.Bytes()
		d.Bad = d.Bad || string(e.SpanEnd) <= string(kv.Key)
	}
	d.Bad = d.Bad || flags&^knownEventFlags != 0 || len(kv.Key) == 0 ||
		e.Span && !e.Delete || flags&eventSpanEnd != 0 && !e.Span
	if !e.Delete {
		d.creation(kv)
		kv.Version, kv.Lease = d.positive(), int64(d.Uvarint())
		if kv.Value = d.Bytes(); len(kv.Value) == 0 {
			kv.Value = nil
		}
		d.Bad = d.Bad || kv.CreateRevision > e.Revision
	}
	if flags&eventPrevious != 0 {
		e.PrevKv = &mvccpb.KeyValue{Key: kv.Key}
		d.version(e.PrevKv)
		d.Bad = d.Bad || e.Span || e.PrevKv.ModRevision >= e.Revision
	}
	return e
}

// AppendHashEntry appends a version of the hash of a keyspace.
func AppendHashEntry(dst []byte, e mvcc.HashEntry) []byte {
	dst = binary.AppendUvarint(dst, uint64(e.Revision))
	dst = binary.AppendUvarint(dst, uint64(e.Sub))
	dst = binary.AppendUvarint(dst, uint64(e.CRC))
	dst = binary.AppendUvarint(dst, uint64(e.Len))
	var flags byte
	if e.Live {
		flags |= entryLive
	}
	if e.OnlyIfEmpty {
		flags |= entryOnlyIfEmpty
	}
	return append(dst, flags)
}

// DecodeHashEntries calls add for each packed entry; after an error some were added.
func DecodeHashEntries(b []byte, add func(mvcc.HashEntry)) error {
	d := decoder{fields.Reader{Rest: b}}
	for len(d.Rest) > 0 {
		e := mvcc.HashEntry{Revision: d.positive(), Sub: d.uint32(), CRC: d.uint32(), Len: d.uint32()}
		flags := d.Byte()
		if d.Bad || flags&^knownEntryFlags != 0 {
			return fmt.Errorf("%w: entry of a hash", ErrMalformed)
		}
		e.Live, e.OnlyIfEmpty = flags&entryLive != 0, flags&entryOnlyIfEmpty != 0
		add(e)
	}
	return nil
}

// capacity is how many items of a least size may be in n bytes, or some of them.
func capacity(n, least int) int { return min(n/least, 64) }

func appendBytes(dst, b []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(b))), b...)
}

// decoder reads packed rows and events. An invalid one sets Bad too.
type decoder struct{ fields.Reader }

// positive reads a revision or a version, which is above 0.
func (d *decoder) positive() int64 {
	v := d.Uvarint()
	d.Bad = d.Bad || v == 0 || v > math.MaxInt64
	return int64(v)
}

func (d *decoder) uint32() uint32 {
	v := d.Uvarint()
	d.Bad = d.Bad || v > math.MaxUint32
	return uint32(v)
}
