package mvcc

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/fields"
	"github.com/hawser-kv/hawser/proto/importmark"
)

// Effect is one change of a write: a new version of a key, or its end. The
// revision is that of the write, which is not known when effects are made.
type Effect struct {
	Key   []byte
	Value []byte
	// Sub is the place of the change within its revision, in etcd's order, from
	// 0; unique over all ranges that the write touches.
	Sub uint32
	// CreateRevision of the key; 0 means the revision of the write. 0 in a
	// tombstone.
	CreateRevision int64
	Version        int64 // changes since the key was created, from 1; 0 in a tombstone
	Lease          int64 // the lease the key is attached to now, 0 if none
	OldLease       int64 // the lease it was attached to before, 0 if none
	Tombstone      bool
	// Origin is set in the puts of an import (R18).
	Origin importmark.Origin
	// SourceRevision is the mod revision that such a put had at its source, or 0 if the import does not keep it.
	SourceRevision int64
	// Prior is the version that the change supersedes: what a compaction removes.
	// None for a creation, or if the evaluation did not learn it.
	Prior Place
	// Count is set for the deletion of a span: of all keys of [Key, End) that lived
	// before the revision. It reserves so many subs from Sub on, which the keys take in their
	// order, and need not be exact (span_count.go). Nothing else of the revision that has a
	// smaller Sub touches the span. Nothing else is set but Tombstone.
	Count int64
	// End of a span, excluded; nil: to the end of the keyspace.
	End []byte

	// compressed is Value in the form to be stored, or nil (Compress).
	compressed compressedValue
}

// IsSpan says whether the effect is the deletion of a span.
func (e *Effect) IsSpan() bool { return e.Count != 0 }

// creates reports whether the effect adds a live key.
func (e *Effect) creates() bool { return e.Origin.Creates(e.Version) }

// OnlyDelete reports that none of the effects puts anything.
func OnlyDelete(effs []Effect) bool {
	for i := range effs {
		if !effs[i].Tombstone {
			return false
		}
	}
	return true
}

// subs is how many changes the effect is.
func (e *Effect) subs() int64 { return max(e.Count, 1) }

// Place is where a version of a key stands in the order of all changes. The zero
// Place is none.
type Place struct {
	Revision int64
	Sub      uint32
}

func (p Place) compare(q Place) int {
	return cmp.Or(cmp.Compare(p.Revision, q.Revision), cmp.Compare(p.Sub, q.Sub))
}

// Encoded effects: a format byte, the number of effects, then for each
//
//	flags | sub | key length, key | [create revision] | version | [lease] | [old lease] | [prior revision, sub] | value length, value
//
// all numbers uvarints; what stands in brackets is there if flagged, and a
// tombstone has neither version nor value. The deletion of a span is
//
//	flags | sub | key length, key | count | [end length, end]
//
// Format 1 knew no prior, format 2 no spans. Effects without a span are written in
// format 2. Format 4 is format 2 in which values may be compressed; beside a span, none is.
// Format 5 allows both, and each version is followed by its origin. Only imports need it.
// In format 6, the source revision follows the origin.
const (
	sourceEffectsFormat     byte = 6
	importEffectsFormat     byte = 5
	compressedEffectsFormat byte = 4
	spanEffectsFormat       byte = 3
	effectsFormat           byte = 2
	effectsFormatBefore     byte = 1
)

const (
	effectTombstone byte = 1 << iota
	effectOldCreate      // a create revision is given
	effectLease
	effectOldLease
	effectPrior
	effectSpan
	effectSpanEnd
	effectCompressed

	spanEffectFlags = effectSpan | effectSpanEnd
)

// unknownEffectFlags are those that a format does not allow.
var unknownEffectFlags = [sourceEffectsFormat + 1]byte{
	effectsFormatBefore:     effectPrior | spanEffectFlags | effectCompressed,
	effectsFormat:           spanEffectFlags | effectCompressed,
	spanEffectsFormat:       effectCompressed,
	compressedEffectsFormat: spanEffectFlags,
}

// minEffectBytes is the size of the smallest effect; it bounds what a decoder
// allocates for a given input.
const minEffectBytes = 3

// ErrCorruptEffects is returned by DecodeEffects for bytes that no release wrote.
var ErrCorruptEffects = errors.New("mvcc: corrupt effects")

// EffectsSize returns an upper bound of the size of encoded effects.
func EffectsSize(effs []Effect) int {
	n := 1 + binary.MaxVarintLen64
	for i := range effs {
		n += 2 + 3*binary.MaxVarintLen32 + 7*binary.MaxVarintLen64 + len(effs[i].Key) + len(effs[i].Value) + len(effs[i].End)
	}
	return n
}

// AppendEffects appends the encoding of effects to dst.
func AppendEffects(dst []byte, effs []Effect) []byte {
	format := effectsFormat
	if slices.ContainsFunc(effs, func(e Effect) bool { return e.Origin != importmark.Ordinary }) {
		format = importEffectsFormat
		if slices.ContainsFunc(effs, func(e Effect) bool { return e.SourceRevision != 0 }) {
			format = sourceEffectsFormat
		}
	} else if HasSpan(effs) {
		format = spanEffectsFormat
	} else if slices.ContainsFunc(effs, func(e Effect) bool { return e.compressed != nil }) {
		format = compressedEffectsFormat
	}
	if len(effs) > 1 {
		size := EffectsSize(effs)
		if format >= compressedEffectsFormat {
			size -= SavedBytes(effs)
		}
		// Growing step by step copies it several times. Unlike append, make can be preempted while it clears.
		if size > 1<<20 && cap(dst)-len(dst) < size {
			dst = append(make([]byte, 0, len(dst)+size), dst...)
		}
	}
	dst = append(dst, format)
	dst = binary.AppendUvarint(dst, uint64(len(effs)))
	for i := range effs {
		dst = effs[i].appendTo(dst, format)
	}
	return dst
}

// appendTo appends the effect in a format. Each optional field sets its flag.
func (e *Effect) appendTo(dst []byte, format byte) []byte {
	flags := len(dst)
	optional := func(flag byte, n int64) {
		if n != 0 {
			dst[flags] |= flag
			dst = binary.AppendUvarint(dst, uint64(n))
		}
	}
	dst = binary.AppendUvarint(append(dst, 0), uint64(e.Sub))
	dst = protowire.AppendBytes(dst, e.Key)
	optional(effectSpan, e.Count)
	if e.IsSpan() && e.End != nil {
		dst[flags] |= effectSpanEnd
		dst = protowire.AppendBytes(dst, e.End)
	}
	optional(effectOldCreate, e.CreateRevision)
	if !e.Tombstone {
		dst = binary.AppendUvarint(dst, uint64(e.Version))
		if format >= importEffectsFormat {
			dst = append(dst, byte(e.Origin))
		}
		if format == sourceEffectsFormat {
			dst = binary.AppendUvarint(dst, uint64(e.SourceRevision))
		}
	}
	optional(effectLease, e.Lease)
	optional(effectOldLease, e.OldLease)
	optional(effectPrior, e.Prior.Revision)
	if e.Prior.Revision != 0 {
		dst = binary.AppendUvarint(dst, uint64(e.Prior.Sub))
	}
	switch {
	case e.Tombstone:
		dst[flags] |= effectTombstone
		return dst
	case e.compressed != nil && format >= compressedEffectsFormat:
		dst[flags] |= effectCompressed
		return protowire.AppendBytes(dst, e.compressed)
	}
	return protowire.AppendBytes(dst, e.Value)
}

// DecodeEffects decodes what AppendEffects made. Keys and values may alias b. Errors:
// ErrCorruptEffects, *durable.NewerFormatError.
func DecodeEffects(b []byte) ([]Effect, error) {
	d := effectDecoder{Reader: fields.Reader{Rest: b}}
	format := d.Byte()
	d.format = format
	if !d.Bad && format > sourceEffectsFormat {
		return nil, &durable.NewerFormatError{What: "effects", Format: uint32(format), Known: uint32(sourceEffectsFormat)}
	}
	if d.Bad || format < effectsFormatBefore {
		return nil, fmt.Errorf("%w: format %d of %d bytes", ErrCorruptEffects, format, len(b))
	}
	d.unknown = unknownEffectFlags[format]
	n := d.Uvarint()
	if d.Bad || n > uint64(len(d.Rest)/minEffectBytes) {
		return nil, fmt.Errorf("%w: %d effects in %d bytes", ErrCorruptEffects, n, len(b))
	}
	effs := make([]Effect, n)
	for i := range effs {
		if d.effect(&effs[i]); d.Bad {
			return nil, fmt.Errorf("%w: effect %d of %d", ErrCorruptEffects, i, n)
		}
	}
	if len(d.Rest) != 0 {
		return nil, fmt.Errorf("%w: %d bytes too many", ErrCorruptEffects, len(d.Rest))
	}
	return effs, nil
}

// EncodedWeight returns the EffectsWeight of encoded effects without decompressing a value. Of
// effects that DecodeEffects rejects, it counts those before the fault.
func EncodedWeight(b []byte) (weight int64) {
	d := effectDecoder{Reader: fields.Reader{Rest: b}, leaveCompressed: true}
	d.format = d.Byte()
	for n := d.Uvarint(); n > 0; n-- {
		var e Effect
		if d.effect(&e); d.Bad {
			break
		}
		weight += e.weight()
		if _, size, err := e.compressed.open(); err == nil {
			weight += int64(size - len(e.compressed))
		}
	}
	return weight
}

// effectDecoder reads effects. An invalid one sets Bad too.
type effectDecoder struct {
	fields.Reader
	unknown byte // flags that the format lacks
	format  byte
	// leaveCompressed leaves the compressed form in an effect's Value.
	leaveCompressed bool
}

func (d *effectDecoder) effect(e *Effect) {
	flags := d.Byte()
	sub := d.Uvarint()
	e.Sub = uint32(sub)
	e.Key = d.Bytes()
	e.Tombstone = flags&effectTombstone != 0
	d.Bad = d.Bad || flags&d.unknown != 0 || sub > math.MaxUint32 || len(e.Key) == 0
	if flags&effectSpan != 0 {
		d.span(e, flags)
		return
	}
	optional := func(flag byte) int64 {
		if flags&flag == 0 {
			return 0
		}
		return d.nonZero()
	}
	e.CreateRevision = optional(effectOldCreate)
	if !e.Tombstone {
		e.Version = d.nonZero()
		if d.format >= importEffectsFormat {
			e.Origin = importmark.Origin(d.Byte())
		}
		if d.format == sourceEffectsFormat {
			e.SourceRevision = int64(d.Uvarint())
			d.Bad = d.Bad || e.SourceRevision < 0 || !e.Origin.AllowsSource(e.SourceRevision, e.CreateRevision, e.Version, math.MaxInt64)
		}
		d.Bad = d.Bad || e.Version < 0 || e.Origin > importmark.ImportReplaced
	}
	e.Lease = optional(effectLease)
	e.OldLease = optional(effectOldLease)
	if e.Prior.Revision = optional(effectPrior); e.Prior.Revision != 0 {
		priorSub := d.Uvarint()
		e.Prior.Sub = uint32(priorSub)
		d.Bad = d.Bad || e.creates() || e.Prior.Revision < 0 || e.Prior.Revision == ownRevision || priorSub > math.MaxUint32
	}
	if !e.Tombstone {
		e.Value = d.Bytes()
	}
	if flags&effectCompressed != 0 {
		e.compressed = e.Value
	}
	if flags&effectCompressed != 0 && !d.leaveCompressed {
		var err error
		e.Value, err = e.compressed.appendTo(nil)
		d.Bad = d.Bad || err != nil || len(e.compressed) > len(e.Value)
	}
	d.Bad = d.Bad || flags&effectSpanEnd != 0 || e.CreateRevision < 0 || e.Tombstone && flags&(effectOldCreate|effectLease) != 0
}

func (d *effectDecoder) span(e *Effect, flags byte) {
	e.Count = d.nonZero()
	if flags&effectSpanEnd != 0 {
		e.End = d.Bytes()
	}
	d.Bad = d.Bad || flags&^spanEffectFlags != effectTombstone || e.Count < 0 || emptyInterval(e.Key, e.End) ||
		e.Count > math.MaxUint32-int64(e.Sub)
}

func (d *effectDecoder) nonZero() int64 {
	v := int64(d.Uvarint())
	d.Bad = d.Bad || v == 0
	return v
}
