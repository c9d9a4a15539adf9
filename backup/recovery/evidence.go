package recovery

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// evidence is what the survivors know together. See DESIGN.md.
type evidence struct {
	survivors []*survivor
	// replicas are those of all survivors.
	replicas []*heldReplica
	meta     *metaGroup
	pieces   pieces
	// byEpoch has the pieces of each descriptor that was seen.
	byEpoch map[rangeEpoch]pieces

	// decided has the effects of the transactions that the meta group knows.
	decided changes
	// deposits are those of each range's replicas, and lost the others that transactions refer to.
	deposits map[uint64][]*deposit.Set
	lost     []lostDeposit
	// torn are the revisions of which a source lacks a lost deposit.
	torn map[int64]bool
	// whole are the revisions whose changes are all in a log, ascending.
	whole []int64
	// partial are revisions of which a log or a pending deletion has some changes, ascending.
	partial []int64
	// unknownTxn is the lowest revision of a transaction that the meta group's replica may have missed.
	unknownTxn int64
	// newest is the highest revision that a survivor has resolved, decided or compacted.
	newest int64
	// floor is the oldest revision that all sources can read.
	floor int64
	// missingChange describes a committed change that shows one of the directories to be an older copy, or is empty.
	missingChange string
}

type rangeEpoch struct{ rangeID, epoch uint64 }

func gather(survivors []*survivor, warn func(string, ...any)) (e *evidence, err error) {
	e = &evidence{survivors: survivors, deposits: map[uint64][]*deposit.Set{}, unknownTxn: math.MaxInt64}
	if e.meta, err = newestMeta(survivors, warn); err != nil {
		return nil, err
	}
	for _, s := range survivors {
		for _, d := range s.pending.spans {
			e.partial = append(e.partial, d.Revision)
		}
		e.replicas = append(e.replicas, s.replicas...)
	}
	for _, r := range e.replicas {
		e.deposits[r.applied.RangeId] = append(e.deposits[r.applied.RangeId], &r.deposits)
	}
	for _, r := range e.readable() {
		for _, t := range r.txns {
			e.partial = append(e.partial, t.revision)
		}
	}
	slices.Sort(e.partial)
	e.tile()
	if err := e.meta.replay(e.isVoid); err != nil {
		return nil, err
	}
	e.tile() // The tail may have changed the directory.
	e.readWrites()
	if err := errors.Join(e.readFloors(), e.readTransactions()); err != nil {
		return nil, err
	}
	e.doubtDeposedSources()
	e.trustAppliedEntries()
	e.stopBeforeLostDeposits()
	e.readMarks()
	e.trustMajorities()
	return e, nil
}

// readable returns the replicas of which no read has failed.
func (e *evidence) readable() []*heldReplica {
	return slices.DeleteFunc(slices.Clone(e.replicas), func(r *heldReplica) bool { return r.unreadable })
}

// readWrites collects the revisions of the single-range writes that the sources of their keys have, unless those
// are lost. Across a split or a merge, the log that has a write need not belong to that source.
func (e *evidence) readWrites() {
	for _, r := range e.readable() {
		for _, w := range r.writes {
			lacks := func(p *piece) bool { return p.source != nil && p.resolved < w.revision }
			if !slices.ContainsFunc(e.pieces.over(w.span), lacks) {
				e.whole = append(e.whole, w.revision)
			}
		}
	}
}

// tile cuts the keyspace into pieces and chooses their sources.
func (e *evidence) tile() {
	var all []*rangepb.RangeDescriptor
	for _, r := range e.meta.state.Ranges() {
		all = append(all, r.Desc)
	}
	for _, r := range e.replicas {
		for _, st := range r.stages {
			all = append(all, st.desc)
		}
	}
	e.pieces, e.byEpoch = cutAt(all), make(map[rangeEpoch]pieces, len(all))
	for _, d := range all {
		e.byEpoch[rangeEpoch{d.RangeId, d.Epoch}] = e.pieces.of(d)
	}
	for _, s := range e.survivors {
		e.pieces.choose(s)
	}
	for _, p := range e.pieces {
		e.newest = max(e.newest, p.resolved)
	}
}

// readFloors reads the GC thresholds. Removal keeps the newest state, so a threshold above a piece's last
// change takes nothing that a revision from that change on needs. The source resolves past that change in
// a failover, which its log shows.
func (e *evidence) readFloors() error {
	for _, p := range e.pieces {
		if p.source == nil {
			continue
		}
		thresholds, err := mvcc.ThresholdsIn(p.source.on.DB)
		if err != nil {
			return fmt.Errorf("%s: %w", p.source.on.Dir, err)
		}
		floor := thresholds.Highest(p.Start, p.End)
		e.floor = max(e.floor, p.source.unchangedSince(p.Span, min(floor, p.resolved)))
		e.newest = max(e.newest, floor)
	}
	return nil
}

// isVoid reports whether a range has passed a transaction of which no range has a trace.
func (e *evidence) isVoid(t *placementpb.Transaction) (bool, error) {
	passed := false
	for _, step := range stepsIn(t) {
		if _, logged := slices.BinarySearch(e.partial, step.Revision); logged {
			return false, nil
		}
		spans, err := e.changedSpans(step)
		if err != nil {
			return false, err
		}
		for _, span := range spans {
			p := e.pieces.at(span.Start)
			if p.resolved < step.Revision {
				continue
			}
			if found, err := hasApplied(p.source, span, step.Revision); found || err != nil {
				return false, err
			}
			passed = true
		}
	}
	return passed, nil
}

// hasApplied reports whether a source's node has applied a revision that changed a span. A partial
// index cannot show that it has not, so the versions of the span are read instead.
func hasApplied(source *heldReplica, span rangepb.Span, revision int64) (found bool, err error) {
	if !source.on.partialIndex {
		lower, upper := mvcc.EventSpan(revision, revision)
		it, err := source.on.DB.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
		if err != nil {
			return false, err
		}
		return it.First(), it.Close()
	}
	err = eachStored(context.Background(), &piece{Span: span, source: source}, func(v *mvcc.Version) error {
		found = found || v.Revision == revision
		return nil
	})
	return found, err
}

// readTransactions collects the decided effects.
func (e *evidence) readTransactions() error {
	// Steps are recorded, not entries: a split or a merge shares its revision with the change before it.
	type rangeRevision struct {
		rangeID  uint64
		revision int64
	}
	unreported := make(map[rangeRevision]bool)
	for _, r := range e.meta.state.Ranges() {
		for _, step := range stepsOf(r.Decided...) {
			unreported[rangeRevision{step.rangeID, step.Revision}] = true
			if err := e.addDecided(step); err != nil {
				return err
			}
			e.newest = max(e.newest, step.Revision)
		}
	}
	var lastKnown int64
	for _, step := range stepsIn(e.meta.txns...) {
		e.whole, e.newest = append(e.whole, step.Revision), max(e.newest, step.Revision)
		lastKnown = max(lastKnown, step.Revision)
		if unreported[rangeRevision{step.rangeID, step.Revision}] {
			continue
		}
		if err := e.addReported(step); err != nil {
			return err
		}
	}
	e.decided.sort()
	slices.Sort(e.whole)
	for _, r := range e.replicas {
		for i, t := range r.txns {
			if t.metaIndex <= e.meta.lastIndex {
				continue
			}
			e.unknownTxn = min(e.unknownTxn, t.revision)
			if i == 0 && t.metaIndex > e.meta.lastIndex+1 {
				// Earlier ones may have left this log, too, but they follow those in the meta log.
				e.unknownTxn = min(e.unknownTxn, lastKnown+1)
			}
		}
	}
	return nil
}

// doubtDeposedSources finds logs that may end within a registration, before its Resolve. The decided
// entries there prove nothing if a later leader has given a latch.
func (e *evidence) doubtDeposedSources() {
	latchTerms := make(map[uint64]uint64)
	for _, t := range e.meta.txns {
		for _, p := range t.Participants {
			latchTerms[p.RangeId] = max(latchTerms[p.RangeId], p.Term)
		}
	}
	for _, p := range e.pieces {
		if r := p.source; r != nil && r.doubtfulFrom == 0 && r.lastTerm < latchTerms[p.rangeID] {
			r.doubtfulFrom = r.decidedFrom
		}
	}
}

// trustAppliedEntries ends the doubt about the entries of a source that another replica has applied. Two
// logs that end in one term agree as far as both reach.
func (e *evidence) trustAppliedEntries() {
	type rangeTerm struct{ rangeID, lastTerm uint64 }
	committed := make(map[rangeTerm]int64)
	for _, r := range e.replicas {
		log := rangeTerm{r.applied.RangeId, r.lastTerm}
		committed[log] = max(committed[log], r.appliedResolved)
	}
	for _, p := range e.pieces {
		if r := p.source; r != nil && r.doubtfulFrom > 0 {
			r.doubtfulFrom = max(r.doubtfulFrom, committed[rangeTerm{r.applied.RangeId, r.lastTerm}]+1)
		}
	}
}

// addDecided adds the effects of a range's step, or notes that their deposit is lost.
func (e *evidence) addDecided(step rangeStep) error {
	effects, lost, err := e.effectsOf(step)
	if err != nil {
		return err
	}
	if lost != nil {
		e.lost = append(e.lost, *lost)
		return nil
	}
	return e.decided.add(step.Revision, effects)
}

// addReported adds effects that their range has committed. A source that lacks them lags.
func (e *evidence) addReported(step rangeStep) error {
	first := len(e.decided.points)
	err := e.addDecided(step)
	for _, v := range e.decided.points[first:] {
		p := e.pieces.at(v.Key)
		p.behind = max(p.behind, step.Revision)
		p.committed = max(p.committed, step.Revision)
	}
	return err
}

// readMarks turns the sequencer's statements into quiet intervals.
func (e *evidence) readMarks() {
	stored := false
	for _, s := range e.survivors {
		stored = stored || s.cut > 0
		for _, m := range s.marks {
			if m.last == 0 {
				continue
			}
			for _, p := range e.byEpoch[rangeEpoch{m.rangeID, m.epoch}] {
				p.proven, p.behind = append(p.proven, quiet{m.last, s.cut}, m.before), max(p.behind, m.last)
			}
		}
		e.readEarlierMarks(s)
	}
	for _, r := range e.meta.state.Ranges() {
		for _, p := range e.pieces.of(r.Desc) {
			if p.source != nil {
				p.likely = append(p.likely, quiet{0, p.source.on.forgotten})
			}
			if r.Active {
				continue
			}
			p.behind = max(p.behind, r.Mark)
			if p.rangeID == r.Desc.RangeId { // The right half of a split has its mark before any log has the split (R11).
				p.committed = max(p.committed, r.Mark)
			}
			if !stored {
				p.likely = append(p.likely, quiet{r.Mark, min(e.meta.state.Bound, e.unknownTxn-1)})
			}
		}
	}
}

func (e *evidence) readEarlierMarks(s *survivor) {
	// In any order: reach tries all intervals.
	for id, marks := range s.earlier {
		for _, m := range marks {
			for _, p := range e.byEpoch[rangeEpoch{id, m.epoch}] {
				p.proven = append(p.proven, m.quiet)
			}
		}
	}
}

// abandoned returns the revisions that their leaders gave up, ascending. One that a later leader's log has may
// have reached readers, so it does not count.
func (e *evidence) abandoned() (revisions []int64) {
	for _, r := range e.replicas {
		if p := e.pieces.at(r.applied.Start); p.source != nil && p.rangeID == r.applied.RangeId && p.source.lastTerm == r.lastTerm {
			revisions = append(revisions, r.abandoned...)
		}
	}
	for _, step := range stepsIn(e.meta.abandoned...) {
		if _, logged := slices.BinarySearch(e.partial, step.Revision); !logged {
			revisions = append(revisions, step.Revision)
		}
	}
	slices.Sort(revisions)
	return revisions
}

// trustMajorities takes the pieces of which a majority survives to be complete at every revision. If a directory
// turns out to be an older copy, no majority proves anything, because it is unknown which one that is.
func (e *evidence) trustMajorities() {
	withQuorum := e.piecesWithQuorum()
	e.missingChange = e.changeMissingFromMajority(withQuorum)
	if e.missingChange != "" {
		e.meta.hasQuorum = false
		return
	}
	for _, p := range withQuorum {
		p.proven = append(p.proven, quiet{0, math.MaxInt64})
	}
}

// piecesWithQuorum finds the ranges that have lost nothing: a majority of their replicas has every
// committed entry, and a majority of the meta group has every transaction that is still to come. That
// holds during a change of replicas: the directory is at most one step behind (R12), so the majorities overlap.
// In a joint configuration it takes a majority of the voters before it, and one of those after it.
// A voter that awaits its first snapshot counts as one with an empty log.
func (e *evidence) piecesWithQuorum() (found pieces) {
	if !e.meta.hasQuorum {
		return nil
	}
	replicas := make(map[uint64][]*heldReplica)
	for _, r := range e.readable() {
		replicas[r.applied.RangeId] = append(replicas[r.applied.RangeId], r)
	}
	parents := e.parentsOfHalves()
	for _, r := range e.meta.state.Ranges() {
		var present []*survivor
		for _, held := range replicas[r.Desc.RangeId] {
			if held.isVoterOf(r.Desc) {
				present = append(present, held.on)
			}
		}
		for _, s := range e.survivors {
			if !areQuorum(present, r.Desc) && s.awaitsSnapshot(r.Desc) {
				present = append(present, s)
			}
		}
		current := func(p *piece) bool {
			if !areQuorum(present, r.Desc) || p.source == nil || len(p.source.stages) > 1 {
				return false
			}
			d := p.source.applied
			return d.RangeId == r.Desc.RangeId && d.Epoch == r.Desc.Epoch
		}
		pieces := e.pieces.of(r.Desc)
		whole := slices.ContainsFunc(pieces, func(p *piece) bool { return !current(p) }) && e.keysHaveQuorum(r.Desc, parents[r.Desc.RangeId])
		for _, p := range pieces {
			if whole || current(p) {
				found = append(found, p)
			}
		}
	}
	return found
}

// prefix returns the end of the history that the survivors hold, and how much of that is proven.
func (e *evidence) prefix() (end, proven int64, err error) {
	inLog := func(revision int64) (bool, error) {
		_, found := slices.BinarySearch(e.whole, revision)
		return found, nil
	}
	if proven, err = e.pieces.extend(0, e.newest, false, inLog); err != nil {
		return 0, 0, err
	}
	// A partial index has no wrong rows, so it can only end the prefix early.
	var indexes []*pebble.Iterator
	lower, upper := mvcc.EventSpan(0, e.newest)
	for _, s := range e.survivors {
		index, err := s.DB.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
		if err != nil {
			return 0, 0, err
		}
		defer index.Close() // Each seek reports its own error.
		indexes = append(indexes, index)
	}
	lagging := e.pieces.lagging()
	end, err = e.pieces.extend(proven, e.newest, true, func(revision int64) (bool, error) {
		if found, _ := inLog(revision); found || e.torn[revision] || revision >= e.unknownTxn || lagging.mayLack(revision) {
			return found, nil
		}
		return e.isApplied(revision, indexes)
	})
	return end, proven, err
}

// isApplied reports whether a source has some change of a revision. The engine does not record
// whether the revision had changes in other ranges.
func (e *evidence) isApplied(revision int64, indexes []*pebble.Iterator) (bool, error) {
	if _, found := slices.BinarySearch(e.partial, revision); found {
		return true, nil
	}
	for _, index := range indexes {
		key, err := mvcc.FirstEventKey(index, revision)
		if err != nil && !isDamage(err) {
			return false, err
		}
		// Index rows outlive an erased replica.
		if key != nil && (e.pieces.at(key).source == nil || e.pieces.at(key).resolved >= revision) {
			return true, nil
		}
	}
	return false, nil
}
