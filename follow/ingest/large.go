package ingest

import (
	"bytes"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// maxSpans bounds the span deletions of a revision, because reads look through all that are pending.
const maxSpans = 32

// largeRevision collects one revision that comes in parts, or has more changes than a batch. A source
// reports the delete of a span key by key. Such runs become span deletions again, so their memory does
// not grow with the number of keys. Scattered deletes take an effect each, up to the limit of a write.
type largeRevision struct {
	*batch
	// last is the place of the newest version.
	last mvcc.Place
	// waiting are the versions that have no effect yet.
	waiting []mvcc.Version
}

// minSpanKeys is the shortest run of deletes that begins a span deletion.
func (r *largeRevision) minSpanKeys() int { return max(r.w.cluster.cfg.BatchChanges/4, 2) }

func (r *largeRevision) add(t *background.Task, versions []mvcc.Version) error {
	for len(versions) > 0 {
		n := min(len(versions), r.w.cluster.cfg.BatchChanges-len(r.waiting))
		r.waiting, r.last = append(r.waiting, versions[:n]...), versions[n-1].Place
		if versions = versions[n:]; len(r.waiting) == r.w.cluster.cfg.BatchChanges {
			if err := r.flush(t); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *largeRevision) commit(t *background.Task) error {
	if err := r.flush(t); err != nil {
		return err
	}
	if err := KeepTrying(t, func(time.Duration) (bool, error) { return !r.w.cluster.cfg.Router.AdmitSpans(r.effects), nil }); err != nil {
		return err
	}
	return r.batch.commit(t, r.last.Revision)
}

// flush turns the waiting versions into effects.
func (r *largeRevision) flush(t *background.Task) error {
	versions, staged := r.waiting, 0
	for i := 0; i < len(versions); {
		run := versions[i : i+runOf(versions[i:])]
		if len(run) >= r.minSpanKeys() || i == 0 && r.continuesSpan(&run[0]) {
			if err := r.stage(t, versions[staged:i]); err != nil {
				return err
			}
			folded, err := r.fold(t, run)
			if err != nil {
				return err
			}
			if staged = i; folded {
				staged += len(run)
			}
		}
		i += len(run)
	}
	err := r.stage(t, versions[staged:])
	clear(r.waiting)
	r.waiting = r.waiting[:0]
	return err
}

// runOf returns how many of the first versions delete ascending keys with consecutive subs; at least 1.
func runOf(versions []mvcc.Version) int {
	n := 1
	for n < len(versions) && versions[0].Tombstone && versions[n].Tombstone &&
		versions[n].Sub == versions[n-1].Sub+1 && bytes.Compare(versions[n-1].Key, versions[n].Key) < 0 {
		n++
	}
	return n
}

// continuesSpan reports whether the last effect is a span deletion that could grow to include v.
func (r *largeRevision) continuesSpan(v *mvcc.Version) bool {
	if len(r.effects) == 0 || !v.Tombstone {
		return false
	}
	last := &r.effects[len(r.effects)-1]
	return last.IsSpan() && int64(last.Sub)+last.Count == int64(v.Sub) && bytes.Compare(last.End, v.Key) <= 0
}

// fold adds a run of deletes to the last span deletion, or as a new one, and reports whether it could.
func (r *largeRevision) fold(t *background.Task, run []mvcc.Version) (folded bool, err error) {
	end := successor(run[len(run)-1].Key)
	if r.continuesSpan(&run[0]) {
		last := &r.effects[len(r.effects)-1]
		if folded, err = r.deletesAll(t, rangepb.Span{Start: last.End, End: end}, run); folded {
			last.End, last.Count = end, last.Count+int64(len(run))
		}
	}
	if folded || err != nil || len(run) < r.minSpanKeys() || len(r.spans) == maxSpans {
		return folded, err
	}
	start := bytes.Clone(run[0].Key)
	if folded, err = r.deletesAll(t, rangepb.Span{Start: start, End: end}, run); folded {
		r.spans, r.revisions = append(r.spans, len(r.effects)), append(r.revisions, r.last.Revision)
		r.effects = append(r.effects, mvcc.Effect{Key: start, End: end, Sub: run[0].Sub, Tombstone: true, Count: int64(len(run))})
	}
	return folded, err
}

// deletesAll reports whether the run has exactly the live keys of a span that the revision has not
// touched yet.
func (r *largeRevision) deletesAll(t *background.Task, span rangepb.Span, run []mvcc.Version) (bool, error) {
	keys := make([][]byte, len(run)) // the read may outlive the run
	for i := range run {
		keys[i] = run[i].Key
	}
	var seen int
	var same bool
	err := r.w.View(t, []mvcc.Access{{Start: span.Start, End: span.End}}, func(v mvcc.View) error {
		seen, same = 0, true
		return v.Scan(span.Start, span.End, mvcc.ScanOptions{KeysOnly: true, Plain: true, Limit: int64(len(keys)) + 1}, func(kv *mvccpb.KeyValue) (bool, error) {
			same = seen < len(keys) && bytes.Equal(kv.Key, keys[seen])
			seen++
			return same, nil
		})
	})
	return err == nil && same && seen == len(keys) && !slices.ContainsFunc(r.effects, func(e mvcc.Effect) bool {
		return span.Contains(e.Key) || e.IsSpan() && span.Overlaps(spanOf(&e))
	}), err
}
