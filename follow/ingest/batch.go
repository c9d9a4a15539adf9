package ingest

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// batch turns versions into the effects of one entry.
type batch struct {
	w *Writer
	// sparse: the versions of a key may skip numbers.
	sparse bool
	// effects are in the order of the history, and revisions has the revision of each.
	effects   []mvcc.Effect
	revisions []int64
	// weight is what the last revision's effects of single keys count against the limit of a write.
	weight int64
	// heads has the keys that the effects name one by one, as the effects leave them.
	heads map[string]head
	// spans are the positions of the span deletions. A batch that has any has only one revision.
	spans []int
}

// head is what a change must know of its key. That of a dead key is zero.
type head struct{ created, number, lease int64 }

// successor returns the first key after key.
func successor(key []byte) []byte { return append(key[:len(key):len(key)], 0) }

func spanOf(e *mvcc.Effect) rangepb.Span { return rangepb.Span{Start: e.Key, End: e.End} }

// stage adds one effect for each version.
func (b *batch) stage(t *background.Task, versions []mvcc.Version) error {
	if err := b.readHeads(t, versions); err != nil {
		return err
	}
	b.effects, b.revisions = slices.Grow(b.effects, len(versions)), slices.Grow(b.revisions, len(versions))
	for i := range versions {
		v := &versions[i]
		old := b.heads[string(v.Key)]
		if !b.follows(v, old) {
			return fmt.Errorf("%w: key %.256q has version %d, created at revision %d, and revision %d makes that version %d, created at %d",
				ErrDiverged, v.Key, old.number, old.created, v.Revision, v.Number, v.CreateRevision)
		}
		e := mvcc.Effect{Key: v.Key, Sub: v.Sub, Tombstone: v.Tombstone, OldLease: old.lease}
		var now head
		if !v.Tombstone {
			e.Value, e.Version, e.Lease = v.Value, v.Number, v.Lease
			if v.CreateRevision != v.Revision {
				e.CreateRevision = v.CreateRevision
			}
			if v.Origin != importmark.Ordinary {
				e.Origin, e.SourceRevision = importmark.ImportOrigin(old.number != 0), v.SourceRevision
			}
			now = head{v.CreateRevision, v.Number, v.Lease}
		}
		b.heads[string(v.Key)] = now
		if n := len(b.revisions); n > 0 && b.revisions[n-1] != v.Revision {
			b.weight = 0
		}
		b.effects, b.revisions = append(b.effects, e), append(b.revisions, v.Revision)
		if b.weight += mvcc.EffectsWeight(b.effects[len(b.effects)-1:]); b.weight > b.w.cluster.maxWeight {
			return tooLarge(v.Revision)
		}
	}
	return nil
}

// tooLarge matches mvcc.ErrTooLarge. It also matches ErrDiverged, because no retry can get past it.
func tooLarge(revision int64) error {
	return errkind.New(errors.Join(mvcc.ErrTooLarge, ErrDiverged), "the source's revision %d has more than %d GiB of changes, the limit of one write; "+
		"compact the source well above that revision, and run `hawser follow start` again", revision, mvcc.MaxEffectsBytes>>30)
}

// follows reports whether a version can be the next one of a key. The key counts depend on it.
func (b *batch) follows(v *mvcc.Version, old head) bool {
	switch {
	case v.Tombstone:
		return old.number != 0
	case !v.Origin.AllowsSource(v.SourceRevision, v.CreateRevision, v.Number, v.Revision):
		return false
	case v.Origin != importmark.Ordinary:
		return b.sparse || v.Origin == importmark.ImportOrigin(old.number != 0)
	case v.Number == 1:
		return old.number == 0 && v.CreateRevision == v.Revision
	}
	return old.created == v.CreateRevision && (v.Number == old.number+1 || b.sparse && v.Number > old.number)
}

// readHeads adds the heads of the versions' keys, in one read.
func (b *batch) readHeads(t *background.Task, versions []mvcc.Version) error {
	if b.heads == nil {
		b.heads = make(map[string]head, len(versions))
	}
	keys := make([][]byte, 0, len(versions))
	for i := range versions {
		key := versions[i].Key
		deleted := func(at int) bool { return spanOf(&b.effects[at]).Contains(key) }
		if _, known := b.heads[string(key)]; !known && !slices.ContainsFunc(b.spans, deleted) {
			keys = append(keys, key)
		}
	}
	if len(keys) == 0 {
		return nil
	}
	slices.SortFunc(keys, bytes.Compare)
	keys = slices.CompactFunc(keys, bytes.Equal)
	points := make([]mvcc.Access, len(keys))
	for i, key := range keys {
		points[i] = mvcc.Access{Start: key, End: successor(key)}
	}
	heads := make([]head, 0, len(keys))
	if err := b.w.View(t, points, func(v mvcc.View) error {
		heads = heads[:0]
		return mvcc.VisitNumbers(v, keys, func(createRevision, version, lease int64) {
			heads = append(heads, head{createRevision, version, lease})
		})
	}); err != nil {
		return err
	}
	for i, h := range heads {
		if h.number != 0 {
			b.heads[string(keys[i])] = h
		}
	}
	return nil
}

// commit makes the effects part of the history, which is then complete up to through.
func (b *batch) commit(t *background.Task, through int64) error {
	w := b.w
	frees := mvcc.OnlyDelete(b.effects)
	if !frees && w.cluster.cfg.LowSpace() {
		return router.ErrNoSpace
	}
	mvcc.Compress(b.effects)
	return KeepTrying(t, func(time.Duration) (again bool, _ error) {
		participants, err := b.participants(t)
		if err == nil {
			err = w.Ingest(t, &placementpb.Ingest{After: w.Revision(), Through: through, Participants: participants, Frees: frees, LeaseUses: leaseUses(b.effects)})
		}
		if err == nil {
			w.revision.Store(through)
		}
		return errors.Is(err, errStale), err
	})
}

// leaseUses returns where the puts use each lease.
func leaseUses(effects []mvcc.Effect) (all []*placementpb.LeaseUse) {
	uses := tenancy.UsesLease{}
	for i := range effects {
		if e := &effects[i]; e.Lease != 0 {
			uses.Add(e.Lease, e.Key)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(uses)) {
		all = append(all, &placementpb.LeaseUse{Lease: id, Prefix: uses[id]})
	}
	return all
}

// participants divides the effects among the ranges as they are now.
func (b *batch) participants(t *background.Task) ([]*placementpb.Participant, error) {
	dir := b.w.cluster.cfg.Router.Directory()
	if len(b.spans) == 0 {
		return divide(dir, b.effects, func(i int) int64 { return b.revisions[i] }), nil
	}
	var spans []mvcc.Access
	for _, at := range b.spans {
		spans = append(spans, mvcc.Access{Start: b.effects[at].Key, End: b.effects[at].End})
	}
	slices.SortFunc(spans, func(x, y mvcc.Access) int { return bytes.Compare(x.Start, y.Start) })
	var cuts [][]byte
	for _, d := range dir.All()[1:] {
		cuts = append(cuts, d.Start)
	}
	var effects []mvcc.Effect
	if err := b.w.View(t, spans, func(v mvcc.View) (err error) {
		effects, err = mvcc.CutSpans(v, b.effects, cuts)
		return err
	}); err != nil {
		return nil, err
	}
	return divide(dir, effects, func(int) int64 { return b.revisions[0] }), nil
}

// divide gives each effect to the range that has its key.
func divide(dir *router.Directory, effects []mvcc.Effect, revisionOf func(i int) int64) (all []*placementpb.Participant) {
	type share struct {
		*placementpb.Participant
		// effects are those of the last step, which is not encoded yet.
		effects []mvcc.Effect
	}
	var scratch []byte
	encode := func(s *share) {
		if len(s.effects) > 0 {
			scratch = mvcc.AppendEffects(scratch[:0], s.effects)
			s.Steps[len(s.Steps)-1].Effects, s.effects = bytes.Clone(scratch), s.effects[:0]
		}
	}
	shares := map[uint64]*share{}
	var d *rangepb.RangeDescriptor
	for i := range effects {
		e := &effects[i]
		if d == nil || !d.Span().Contains(e.Key) {
			d = dir.Lookup(e.Key)
		}
		s := shares[d.RangeId]
		if s == nil {
			s = &share{Participant: &placementpb.Participant{RangeId: d.RangeId, Epoch: d.Epoch}}
			shares[d.RangeId], all = s, append(all, s.Participant)
		}
		if revision := revisionOf(i); len(s.Steps) == 0 || s.Steps[len(s.Steps)-1].Revision != revision {
			encode(s)
			s.Steps = append(s.Steps, &placementpb.Step{Revision: revision})
		}
		s.effects = append(s.effects, *e)
		if e.Lease != 0 {
			s.Leases = append(s.Leases, e.Lease)
		}
	}
	for _, p := range all {
		encode(shares[p.RangeId])
		slices.Sort(p.Leases)
		p.Leases = slices.Compact(p.Leases)
	}
	return all
}
