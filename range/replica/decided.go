package replica

import (
	"fmt"
	"iter"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// handleDecided takes an entry that the meta log has decided, in order with the
// grants (R0, R7).
func (l *leader) handleDecided(d *placementpb.Decided) {
	if l.proposals.hasPart(d) {
		l.distrust("a decided entry does not grow (I1)", zap.Int64("revision", d.Revision))
		return
	}
	for owner := range ownersOf(d.GetTxn()) {
		if l.requests.givenLatch(owner) == nil {
			// Its effects are decided and come again with the registration, before
			// which everything is dropped that was evaluated without them.
			l.distrust("a decided transaction without a latch (I8)", zap.Any("owner", owner))
			return
		}
	}
	l.takeDecided(d)
	l.sleep.idleTicks = 0
}

// takeDecided stages a decided entry that the log lacks. Of a transaction with several
// revisions the log may have the first ones: a leader before this one put them there.
func (l *leader) takeDecided(d *placementpb.Decided) {
	if d.GetSplit() != nil || d.GetMerge() != nil {
		l.takeSpanChange(d)
		return
	}
	t := d.GetTxn()
	for _, s := range stepsOf(d) {
		if s.Revision <= l.proposals.revision {
			continue
		}
		encoded, end, err := l.proposals.decidedEffects(s.Effects)
		if err != nil {
			// A later leader has committed the deposit.
			l.retryOutdated("the log lacks the deposit of a decided transaction; registering again", zap.Error(err))
			return
		}
		effects, err := l.work.decode(encoded)
		if err != nil || len(effects) == 0 {
			l.fail(fmt.Errorf("%w: decided transaction at %d with %d effects: %v", ErrCorrupt, s.Revision, len(effects), err))
			return
		}
		l.hold.throttle.charge(mvcc.EffectsWeight(effects), len(effects))
		what := &decided{effects: effects, ingested: t.Owner == nil}
		if s.Revision == d.Revision { // the last one: then all are in the log
			what.metaIndex = d.MetaIndex
		}
		l.proposals.stage(command{kind: commandTxn, revision: s.Revision, metaIndex: d.MetaIndex, effects: s.Effects}, proposed{decided: what, deposit: end})
	}
	for owner := range ownersOf(t) {
		if q := l.requests.latches[owner]; q != nil {
			l.requests.refuse(q, ErrAborted)
		}
	}
}

// ownersOf yields the owners whose latches a decided entry releases: one for each step if
// transactions share it, and none for an ingest or nil.
func ownersOf(t *placementpb.DecidedTxn) iter.Seq[deposit.Owner] {
	return func(yield func(deposit.Owner) bool) {
		if steps := t.GetSteps(); len(steps) > 0 && steps[0].Owner != nil {
			for _, s := range steps {
				if !yield(deposit.OwnerOf(s.Owner)) {
					return
				}
			}
		} else if t.GetOwner() != nil {
			yield(deposit.OwnerOf(t.Owner))
		}
	}
}

// stepsOf returns what a decided transaction writes, at which revisions.
func stepsOf(d *placementpb.Decided) []*placementpb.Step {
	if t := d.GetTxn(); len(t.GetSteps()) == 0 {
		return []*placementpb.Step{{Revision: d.Revision, Effects: t.GetEffects()}}
	}
	return d.GetTxn().Steps
}

// takeSpanChange stages a split or a merge (R11). From here on the log belongs to the new descriptor, with which
// the requests that do not fit it are refused. Writes that are granted came before the change.
func (l *leader) takeSpanChange(d *placementpb.Decided) {
	c := command{kind: commandSplit, revision: d.Revision, metaIndex: d.MetaIndex, split: d.GetSplit(), merge: d.GetMerge()}
	desc, fits := d.NewDescriptor(), c.split.GetRight() != nil
	if m := c.merge; m != nil {
		// The log's descriptor lacks the replica changes of this leadership, so only spans are compared.
		c.kind, fits = commandMerge, m.Right != nil && l.proposals.desc.Span().Meets(m.Right.Span())
	}
	if !fits || d.Revision < l.proposals.revision || desc.GetRangeId() != l.rangeID {
		l.distrust(fmt.Sprintf("a %s that does not fit", c.kind), zap.Stringer(c.kind.String(), d))
		return
	}
	l.proposals.stage(c, proposed{decided: &decided{metaIndex: d.MetaIndex, left: desc}})
	for q := range l.requests.live.all {
		switch q.stage {
		case stageWaiting, stageSettling:
			// A latch must name the epoch it is given under.
			if q.latch != nil && q.epoch() < desc.Epoch || !q.within(desc.Span()) {
				l.requests.refuse(q, staleEpoch(l.rangeID, desc))
			}
		case stageAsked:
			// The sequencer (S) refuses its grant, which names the old epoch; on keys that stay
			// the refusal comes from there.
			if !q.within(desc.Span()) {
				l.requests.refuse(q, staleEpoch(l.rangeID, desc))
			}
		case stageLatched:
			if !q.within(desc.Span()) {
				l.requests.leave(q)
			}
		}
	}
	l.requests.moveEarly()
}

// reportIngests reports the ingested entries that are applied, unless writers are being slowed. The
// sequencer accepts only a few more meanwhile, which is how the throttle reaches a follower (R14).
func (l *leader) reportIngests() {
	if len(l.ingests) == 0 || !l.hold.throttle.admits() {
		return
	}
	for _, metaIndex := range l.ingests {
		l.report(metaIndex)
	}
	l.ingests = nil
}

// reportIfVisible reports a decided entry whose place in the log is committed;
// others are reported when they are applied.
func (l *leader) reportIfVisible(d *placementpb.Decided) {
	visible := d.Revision <= l.state.visible.resolved
	if desc := d.NewDescriptor(); desc != nil {
		visible = l.state.visible.desc.Epoch >= desc.Epoch
	}
	if visible {
		l.report(d.MetaIndex)
	}
}
