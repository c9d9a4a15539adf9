package mvcc

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// plainState is the state that a view must show. It is computed from version rows, pending deletions
// and a list of writes, and uses no cache, head row or count.
type plainState struct {
	// s is nil if the view promises no exact state.
	s   *Store
	rev int64
	// replacements is Store.replacements from before the view read anything.
	replacements int64
	// writes are laid over the engine in order.
	writes []overlayWrite
}

// plain has no state for the newest revision, where the counts may be ahead of the engine.
func (n *StateView) plain() plainState {
	if n.base.rev == latestRevision {
		return plainState{}
	}
	return plainState{s: n.s, rev: n.rev, replacements: n.base.replacements}
}

// plain has a state for a leader's overlay, which includes whatever is staged and not committed.
func (v *overlayView) plain() plainState {
	base, ok := v.base.(*Latest)
	if !ok || v.own != nil {
		return plainState{}
	}
	p := base.s.plainAt(v.rev)
	p.writes = v.o.queue
	return p
}

func (s *Store) plainAt(rev int64) plainState {
	return plainState{s: s, rev: rev, replacements: s.replacements.Load()}
}

// plainKey is a live key, or none if kv is nil.
type plainKey struct {
	kv  *mvccpb.KeyValue
	sub uint32
}

// plainAllowance is how many rows a check may always read beyond those of the answer. Checks that
// need more are sampled, so that on average they read twice as many. Otherwise a paginated list
// would take quadratic time.
const plainAllowance = 8192

var errNotSampled = errors.New("mvcc: this check is left out")

// plainReader visits the live keys of a span of a plainState.
type plainReader struct {
	plainState
	c    *cursor
	need detail
	// stored is the engine's next key, and written are the next ones of the writes.
	stored  plainKey
	written []plainKey
	// touched and deleted are the keys and spans in which the writes hide the engine.
	touched map[string]plainKey
	deleted []overlaySpan
	// allowance is the number of rows left. Only a reader that may borrow goes below 0.
	allowance int64
	mayBorrow bool
	err       error
}

// open returns nil if the state cannot be read.
func (p plainState) open(start, end []byte, need detail) *plainReader {
	if p.s == nil || !p.s.checksInvariants() || emptyInterval(start, end) {
		return nil
	}
	lower, upper := VersionSpan(start, end)
	c, err := p.s.reader.openCursor(lower, upper, false)
	if err != nil {
		return nil
	}
	r := &plainReader{plainState: p, c: c, need: need, allowance: plainAllowance, mayBorrow: p.s.plainDebt.Load() <= 0}
	if p.s.reader.gaps.Hides(p.rev, start, end) {
		r.close()
		return nil
	}
	r.replay(start, end)
	c.it.First()
	return r
}

func (r *plainReader) close() {
	if r.allowance < 0 && r.mayBorrow {
		r.s.plainDebt.Add(-r.allowance)
	} else if r.allowance < 0 {
		r.s.plainDebt.Add(-plainAllowance)
	}
	_ = r.s.reader.release(r.c) // an error belongs to whoever needs the rows
}

// conclusive reports whether a difference from what was read so far is a fault.
func (r *plainReader) conclusive() bool {
	return cmp.Or(r.err, r.c.it.Error()) == nil && r.s.replacements.Load() == r.replacements && r.s.checksInvariants()
}

// replay carries out the writes within [start, end), one by one.
func (r *plainReader) replay(start, end []byte) {
	r.touched = map[string]plainKey{}
	within := []Access{{Start: start, End: end}}
	for _, w := range r.writes {
		for i := 0; w.rev <= r.rev && i < len(w.effs); i++ {
			switch e := &w.effs[i]; {
			case e.IsSpan():
				span := overlaySpan{w.rev, e}
				r.deleted = append(r.deleted, span)
				maps.DeleteFunc(r.touched, func(key string, _ plainKey) bool { return span.contains([]byte(key)) })
			case !inSpans(within, e.Key):
			case e.Tombstone:
				r.touched[string(e.Key)] = plainKey{}
			default:
				r.touched[string(e.Key)] = plainKey{EventOf(*e, w.rev).Kv, e.Sub}
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(r.touched)) {
		if k := r.touched[key]; k.kv != nil {
			r.written = append(r.written, k)
		}
	}
}

// next returns no key at the end. With livenessOnly, only Key and ModRevision are sure to be set.
func (r *plainReader) next() (k plainKey) {
	for r.stored.kv == nil && r.err == nil && r.c.it.Valid() {
		r.stored, r.err = r.step()
	}
	if len(r.written) > 0 && (r.stored.kv == nil || bytes.Compare(r.written[0].kv.Key, r.stored.kv.Key) < 0) {
		k, r.written = r.written[0], r.written[1:]
	} else {
		k, r.stored = r.stored, plainKey{}
	}
	return k
}

// step moves past the current row, and returns it if it is the live version of its key.
func (r *plainReader) step() (plainKey, error) {
	it := r.c.it
	prefix, rev, sub, ok := splitVersionKey(it.Key())
	if IsHeadKey(it.Key()) || ok && rev > r.rev {
		it.SeekGE(appendVersionSuffix(bytes.Clone(it.Key()[:len(it.Key())-suffixLen]), r.rev, math.MaxUint32))
		return plainKey{}, nil
	}
	if r.allowance--; r.allowance < 0 && !r.mayBorrow {
		return plainKey{}, errNotSampled
	}
	defer it.NextPrefix()
	key, err := appendUserKey(nil, prefix)
	if err != nil || r.c.isTombstone() || r.hides(key, rev) {
		return plainKey{}, err
	}
	if r.need == livenessOnly {
		return plainKey{&mvccpb.KeyValue{Key: key, ModRevision: rev}, sub}, nil
	}
	found := row{modRevision: rev}
	if err := r.c.readVersion(&found, withValue); err != nil {
		return plainKey{}, err
	}
	kv, err := found.keyValue(key)
	return plainKey{kv, sub}, err
}

// hides reports whether a write or a pending deletion supersedes a stored version.
func (r *plainReader) hides(key []byte, rev int64) bool {
	if _, ok := r.touched[string(key)]; ok || slices.ContainsFunc(r.deleted, func(s overlaySpan) bool { return s.contains(key) }) {
		return true
	}
	return slices.ContainsFunc(slices.Collect(r.c.pending.each()), func(p *pendingDeletion) bool {
		return rev < p.rev && p.rev <= r.rev && inSpans([]Access{{Start: p.start, End: p.end}}, key)
	})
}

// get reads one key, and reports whether that is conclusive.
func (p plainState) get(key []byte, need detail) (k plainKey, ok bool) {
	r := p.open(key, append(bytes.Clone(key), 0), need)
	if r == nil {
		return k, false
	}
	defer r.close()
	k = r.next()
	return k, r.conclusive()
}

func (p plainState) String() string {
	if p.rev == latestRevision {
		return fmt.Sprintf("the newest state with %d unapplied revisions", len(p.writes))
	}
	return fmt.Sprint("revision ", p.rev)
}
