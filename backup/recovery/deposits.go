package recovery

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// lostDeposit is a range's part of a decided transaction whose deposit no survivor has (R7). Either the
// surviving replicas have applied it, or they never got it.
type lostDeposit struct {
	revision int64
	span     rangepb.Span
}

// effectsOf returns the encoded effects of a step, or else the deposit that has them. An owner makes one deposit
// in a range, so any copy will do, even one from the end of a log that was never committed.
func (e *evidence) effectsOf(step rangeStep) ([]byte, *lostDeposit, error) {
	if !deposit.IsReference(step.Effects) {
		return step.Effects, nil, nil
	}
	reference, err := deposit.DecodeReference(step.Effects)
	if err != nil {
		return nil, nil, err
	}
	for _, set := range e.deposits[step.rangeID] {
		if d, ok := set.Get(reference.Owner); ok {
			return d.Effects, nil, nil
		}
	}
	return nil, &lostDeposit{step.Revision, reference.Span}, nil
}

// changedSpans returns spans that cover the keys of a range's step. Each lies within a piece, or
// begins in the one that stands for it.
func (e *evidence) changedSpans(step rangeStep) (spans []rangepb.Span, err error) {
	encoded, lost, err := e.effectsOf(step)
	if err != nil {
		return nil, err
	}
	if lost != nil {
		for _, p := range e.pieces.over(lost.span) {
			spans = append(spans, p.Span)
		}
		return spans, nil
	}
	effects, err := mvcc.DecodeEffects(encoded)
	for _, effect := range effects {
		spans = append(spans, spanOf(effect))
	}
	return spans, err
}

// stopBeforeLostDeposits takes the revisions that a source has neither applied nor a deposit for out of
// the whole ones, and keeps assumptions from passing them.
func (e *evidence) stopBeforeLostDeposits() {
	e.torn = make(map[int64]bool)
	for _, lost := range e.lost {
		for _, p := range e.pieces.over(lost.span) {
			if p.source != nil && p.certain() < lost.revision {
				e.torn[lost.revision] = true
			}
			p.behind = max(p.behind, lost.revision)
		}
	}
	e.whole = slices.DeleteFunc(e.whole, func(revision int64) bool { return e.torn[revision] })
}
