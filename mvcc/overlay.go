package mvcc

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"

	"github.com/google/btree"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/invariants"
)

const overlayDegree = 16

// Overlay holds the effects of a leader's log that are not applied yet, at
// their revisions, to be laid over the applied state. It belongs to one replica
// and one goroutine; a view over it is good until the overlay changes.
type Overlay struct {
	items *btree.BTreeG[overlayItem]
	// sorted has a few writes of many ascending keys, as in a bulk load. A lookup searches them in
	// place, and they enter items only if an interval among their keys is read.
	sorted []overlayWrite
	spans  []overlaySpan  // deletions of spans, in the order of revisions
	queue  []overlayWrite // in the order of revisions
}

type overlayWrite struct {
	rev  int64
	effs []Effect
}

// overlayItem is a version of a key. Items sort as version keys do: by key,
// the newest first.
type overlayItem struct {
	key []byte
	rev int64
	sub uint32
	eff *Effect
}

// overlaySpan is the deletion of a span: every version of a key in it that is older
// than rev is dead.
type overlaySpan struct {
	rev int64
	eff *Effect
}

func (s *overlaySpan) contains(key []byte) bool {
	return bytes.Compare(s.eff.Key, key) <= 0 && (s.eff.End == nil || bytes.Compare(key, s.eff.End) < 0)
}

func (a overlayItem) less(b overlayItem) bool {
	if c := bytes.Compare(a.key, b.key); c != 0 {
		return c < 0
	}
	if a.rev != b.rev {
		return a.rev > b.rev
	}
	return a.sub > b.sub
}

// NewOverlay returns an empty overlay.
func NewOverlay() *Overlay {
	return &Overlay{items: btree.NewG(overlayDegree, overlayItem.less)}
}

// Add lays the effects of a revision, larger than all before it, on top. The
// overlay shares them: nobody changes them any more.
func (o *Overlay) Add(rev int64, effs []Effect) {
	if n := len(o.queue); n > 0 && rev <= o.queue[n-1].rev {
		panic(fmt.Sprintf("mvcc: overlay gets revision %d after %d", rev, o.queue[n-1].rev))
	}
	if len(effs) == 0 {
		return
	}
	o.queue = append(o.queue, overlayWrite{rev, effs})
	if len(effs) >= minSortedEffects && len(o.sorted) < maxSortedWrites && ascendingKeys(effs) {
		o.sorted = append(o.sorted, overlayWrite{rev, effs})
	} else {
		o.insert(rev, effs)
	}
}

// Every lookup searches all sorted writes, so only a few large ones stay out of the tree.
const minSortedEffects, maxSortedWrites = 32, 16

// ascendingKeys reports whether each effect is on one key, above that of the previous one.
func ascendingKeys(effs []Effect) bool {
	for i := range effs {
		if effs[i].IsSpan() || i > 0 && bytes.Compare(effs[i-1].Key, effs[i].Key) >= 0 {
			return false
		}
	}
	return true
}

// find returns the effect of a sorted write on a key, or nil.
func (w overlayWrite) find(key []byte) *Effect {
	if bytes.Compare(key, w.effs[len(w.effs)-1].Key) > 0 || bytes.Compare(key, w.effs[0].Key) < 0 {
		return nil
	}
	if i, ok := sort.Find(len(w.effs), func(i int) int { return bytes.Compare(key, w.effs[i].Key) }); ok {
		return &w.effs[i]
	}
	return nil
}

// itemsFor returns the tree, into which it moves the sorted writes that may have keys of [start, end). An empty end is
// the end of the keyspace.
func (o *Overlay) itemsFor(start, end []byte) *btree.BTreeG[overlayItem] {
	o.sorted = slices.DeleteFunc(o.sorted, func(w overlayWrite) bool {
		overlaps := bytes.Compare(start, w.effs[len(w.effs)-1].Key) <= 0 && (len(end) == 0 || bytes.Compare(w.effs[0].Key, end) < 0)
		if overlaps {
			o.insert(w.rev, w.effs)
		}
		return overlaps
	})
	return o.items
}

func (o *Overlay) insert(rev int64, effs []Effect) {
	for i := range effs {
		e := &effs[i]
		if e.IsSpan() {
			o.spans = append(o.spans, overlaySpan{rev, e})
			continue
		}
		o.items.ReplaceOrInsert(overlayItem{e.Key, rev, e.Sub, e})
	}
}

// Applied drops all at or below rev: those who look see it in the applied state
// from now on. Call it after the batch is committed.
func (o *Overlay) Applied(rev int64) {
	n := 0
	for ; n < len(o.queue) && o.queue[n].rev <= rev; n++ {
		w := o.queue[n]
		o.queue[n] = overlayWrite{}
		if len(o.sorted) > 0 && o.sorted[0].rev == w.rev {
			o.sorted = slices.Delete(o.sorted, 0, 1)
			continue
		}
		for i := range w.effs {
			if e := &w.effs[i]; !e.IsSpan() {
				o.items.Delete(overlayItem{key: e.Key, rev: w.rev, sub: e.Sub})
			}
		}
	}
	if o.queue = o.queue[n:]; len(o.queue) == 0 {
		o.queue = nil // else its array would only ever grow at the end
	}
	if len(o.spans) > 0 {
		o.spans = slices.DeleteFunc(o.spans, func(s overlaySpan) bool { return s.rev <= rev })
	}
}

// EffectsAt returns the effects of a revision that is not applied, or nil.
func (o *Overlay) EffectsAt(rev int64) []Effect {
	if i, ok := sort.Find(len(o.queue), func(i int) int { return cmp.Compare(rev, o.queue[i].rev) }); ok {
		return o.queue[i].effs
	}
	return nil
}

// Len returns the number of revisions that are not applied.
func (o *Overlay) Len() int { return len(o.queue) }

// Touches reports whether any effect is on a key of [start, end). An empty end is the end of the
// keyspace.
func (o *Overlay) Touches(start, end []byte) (touches bool) {
	before := func(key, end []byte) bool { return len(end) == 0 || bytes.Compare(key, end) < 0 }
	o.itemsFor(start, end).AscendGreaterOrEqual(overlayItem{key: start, rev: math.MaxInt64, sub: math.MaxUint32}, func(it overlayItem) bool {
		touches = before(it.key, end)
		return false
	})
	return touches || slices.ContainsFunc(o.spans, func(s overlaySpan) bool { return before(s.eff.Key, end) && before(start, s.eff.End) })
}

// Over returns base with the overlay on top. What of the overlay is applied in
// base already does no harm.
func (o *Overlay) Over(base View) View { return &overlayView{o: o, base: base, rev: base.Revision()} }

// overlayView is an overlay up to a revision over a view at that revision.
type overlayView struct {
	o    *Overlay
	base View
	rev  int64

	// own is set when the overlay holds the effects of the write under
	// evaluation, at ownRevision: they are on top of whatever base is, and each
	// key-value made of one is added to it, to learn its revision in the end.
	own *[]*mvccpb.KeyValue
}

// ownRevision stands for the revision of the write under evaluation.
const ownRevision int64 = math.MaxInt64

// Revision implements View.
func (v *overlayView) Revision() int64 { return v.base.Revision() }

// firstIn returns the newest visible item of the first key that has one, from
// the pivot on and before end, which may be nil. It ignores sorted writes.
func (v *overlayView) firstIn(pivot overlayItem, end []byte) (found overlayItem, ok bool) {
	v.o.items.AscendGreaterOrEqual(pivot, func(it overlayItem) bool {
		if it.rev <= v.rev {
			found, ok = it, true
		}
		return !ok
	})
	return found, ok && (end == nil || bytes.Compare(found.key, end) < 0)
}

// lastIn returns the newest visible item of the last key in [start, end) that has one. It ignores
// sorted writes.
func (v *overlayView) lastIn(start, end []byte) (found overlayItem, ok bool) {
	visit := func(it overlayItem) bool {
		found = it
		ok = it.rev <= v.rev
		return !ok
	}
	if end == nil {
		v.o.items.Descend(visit)
	} else {
		v.o.items.DescendLessOrEqual(overlayItem{key: end, rev: math.MaxInt64, sub: math.MaxUint32}, visit)
	}
	if !ok || bytes.Compare(found.key, start) < 0 {
		return found, false
	}
	return v.firstIn(overlayItem{key: found.key, rev: v.rev, sub: math.MaxUint32}, nil)
}

// ended says whether a version of key that was made at rev is dead, for its span
// was deleted.
func (v *overlayView) ended(key []byte, rev int64) bool {
	for i := range v.o.spans {
		if s := &v.o.spans[i]; rev < s.rev && s.rev <= v.rev && s.contains(key) {
			return true
		}
	}
	return false
}

// lookup returns what the overlay has of a key, nil if nothing.
func (v *overlayView) lookup(key []byte) (*Effect, int64) {
	var it overlayItem
	if v.o.items.Len() > 0 {
		if next, ok := v.firstIn(overlayItem{key: key, rev: v.rev, sub: math.MaxUint32}, nil); ok && bytes.Equal(next.key, key) {
			it = next
		}
	}
	for _, w := range v.o.sorted {
		if e := w.find(key); e != nil && it.rev < w.rev && w.rev <= v.rev {
			it.eff, it.rev = e, w.rev
		}
	}
	if it.eff == nil {
		return nil, 0
	}
	if len(v.o.spans) > 0 && v.ended(key, it.rev) {
		return &endedEffect, it.rev
	}
	return it.eff, it.rev
}

// endedEffect stands for that of a key in a span that was deleted.
var endedEffect = Effect{Tombstone: true}

// keyValue makes the key-value of a live effect; it shares its bytes.
func (v *overlayView) keyValue(e *Effect, rev int64, keysOnly bool) *mvccpb.KeyValue {
	kv := EventOf(*e, rev).Kv
	if keysOnly {
		kv.Value = nil
	}
	if v.own != nil {
		*v.own = append(*v.own, kv)
	}
	return kv
}

// Get implements View.
func (v *overlayView) Get(key []byte) (kv *mvccpb.KeyValue, err error) {
	if invariants.Enabled {
		defer v.plain().verifyGet(key, &kv, &err)
	}
	e, rev := v.lookup(key)
	switch {
	case e == nil:
		kv, err := v.base.Get(key)
		if kv != nil && v.ended(key, kv.ModRevision) {
			kv = nil
		}
		return kv, err
	case e.Tombstone:
		return nil, nil
	}
	return v.keyValue(e, rev, false), nil
}

// Batch implements View.
func (v *overlayView) Batch() BatchReader { return OneByOne{View: v} }

func (v *overlayView) Head(key []byte) (h Head, err error) {
	if invariants.Enabled {
		defer v.plain().verifyHead(key, &h, &err)
	}
	e, rev := v.lookup(key)
	if e == nil {
		h, err := v.base.Head(key)
		if h.version > 0 && v.ended(key, h.modRevision) {
			h = Head{}
		}
		return h, err
	}
	newest := e.version(rev)
	h = newest.head(Place{rev, e.Sub})
	if rev == ownRevision {
		h.place = Place{} // not known before it is granted
	}
	return h, nil
}

// Scan implements View.
func (v *overlayView) Scan(start, end []byte, opt ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) (err error) {
	if invariants.Enabled {
		defer v.plain().verifyScan(start, end, opt, &fn)(&err)
	}
	if emptyInterval(start, end) {
		return nil
	}
	if v.o.itemsFor(start, end).Len() == 0 && len(v.o.spans) == 0 {
		return v.base.Scan(start, end, opt, fn)
	}
	if opt.Select != nil && v.o.Touches(start, end) {
		opt.Select = opt.Select.perRow()
	}
	// it is the overlay's next key, if ok.
	it, ok := v.firstIn(overlayItem{key: start, rev: math.MaxInt64, sub: math.MaxUint32}, end)
	ahead := -1 // how a key compares with one that is visited later
	if opt.Descending {
		it, ok = v.lastIn(start, end)
		ahead = 1
	}
	take := func() (more bool, err error) {
		if err := opt.step(); err != nil {
			return false, err
		}
		e, rev := it.eff, it.rev
		dead := e.Tombstone || v.ended(it.key, rev)
		if opt.Descending {
			it, ok = v.lastIn(start, it.key)
		} else {
			it, ok = v.firstIn(overlayItem{key: it.key, rev: -1}, end)
		}
		if dead {
			return true, opt.dead()
		}
		kv := v.keyValue(e, rev, opt.KeysOnly)
		opt.live(kv)
		return fn(kv)
	}
	more := true
	err = v.base.Scan(start, end, opt, func(kv *mvccpb.KeyValue) (_ bool, err error) {
		for ok && bytes.Compare(it.key, kv.Key) == ahead {
			if more, err = take(); err != nil || !more {
				return false, err
			}
		}
		switch {
		case ok && bytes.Equal(it.key, kv.Key):
			more, err = take()
		case v.ended(kv.Key, kv.ModRevision):
			err = opt.dead()
		default:
			more, err = fn(kv)
		}
		return more, err
	})
	for err == nil && more && ok {
		more, err = take()
	}
	return err
}

// Count implements View. The base may already count a part of the overlay, so it is counted at the
// revision before the overlay. If that is no longer readable, the keys are scanned.
func (v *overlayView) Count(start, end []byte) (n int64, err error) {
	if invariants.Enabled {
		defer v.plain().verifyCount(start, end, &n, &err)
	}
	if v.own != nil || len(v.o.queue) == 0 || v.o.queue[0].rev > v.base.Revision() {
		return v.countUpTo(v.base, start, end, v.rev)
	}
	before, err := v.base.At(v.o.queue[0].rev - 1)
	if err == nil {
		n, err = v.countUpTo(before, start, end, v.rev)
	}
	if !errors.Is(err, ErrCompacted) {
		return n, err
	}
	n = 0
	err = v.Scan(start, end, ScanOptions{KeysOnly: true}, func(*mvccpb.KeyValue) (bool, error) {
		n++
		return true, nil
	})
	return n, err
}

// countUpTo counts what lives in base and the revisions of the overlay up to one.
func (v *overlayView) countUpTo(base View, start, end []byte, upTo int64) (int64, error) {
	n, err := base.Count(start, end)
	if err != nil || emptyInterval(start, end) {
		return n, err
	}
	for i := range v.o.spans {
		s := &v.o.spans[i]
		if s.rev > upTo {
			break
		}
		lo, hi := start, end
		if bytes.Compare(lo, s.eff.Key) < 0 {
			lo = s.eff.Key
		}
		if hi == nil || s.eff.End != nil && bytes.Compare(s.eff.End, hi) < 0 {
			hi = s.eff.End
		}
		if emptyInterval(lo, hi) {
			continue
		}
		ended, err := v.countUpTo(base, lo, hi, s.rev-1)
		if err != nil {
			return 0, err
		}
		n -= ended
	}
	v.o.itemsFor(start, end).AscendGreaterOrEqual(overlayItem{key: start, rev: math.MaxInt64, sub: math.MaxUint32}, func(it overlayItem) bool {
		switch {
		case end != nil && bytes.Compare(it.key, end) >= 0:
			return false
		case it.rev > upTo:
		case it.eff.Tombstone:
			n--
		case it.eff.creates():
			n++
		}
		return true
	})
	return n, nil
}

// At implements View.
func (v *overlayView) At(rev int64) (View, error) {
	base, err := v.base.At(rev)
	if err != nil || v.own != nil {
		return base, err
	}
	return &overlayView{o: v.o, base: base, rev: rev}, nil
}
