package recovery

import (
	"math"
	"slices"
)

// quiet says that a span has no change above after, up to and including upTo.
type quiet struct{ after, upTo int64 }

// isEmpty reports whether an interval of a mark says nothing. An m of 0 is unknown.
func (q quiet) isEmpty() bool { return q.after == 0 || q.after >= q.upTo }

// reach returns how far the piece is complete, given that it is up to revision.
func (p *piece) reach(revision int64, assume bool) int64 {
	if p.source == nil {
		return math.MaxInt64 // A lost span is empty at every revision.
	}
	revision = max(revision, p.certain())
	for before := int64(-1); before != revision; {
		before = revision
		for _, q := range p.proven {
			if q.after <= revision {
				revision = max(revision, q.upTo)
			}
		}
		for _, q := range p.likely {
			if assume && q.after <= revision && p.behind <= revision {
				revision = max(revision, q.upTo)
			}
		}
	}
	return revision
}

// extend returns the end of the prefix of history that the pieces hold, given that it includes
// from. It does not pass limit.
//
// No revision is assigned twice. So a piece that cannot show that it is complete at a revision is so
// all the same if every change of that revision is at hand, which whole reports.
func (all pieces) extend(from, limit int64, assume bool, whole func(revision int64) (bool, error)) (int64, error) {
	stuck := all[0]
	for from < limit {
		if stuck.reach(from, assume) > from {
			next := limit
			for _, p := range all {
				if reach := p.reach(from, assume); reach < next {
					next, stuck = reach, p
				}
			}
			from = next
			continue
		}
		if ok, err := whole(from + 1); !ok || err != nil {
			return from, err
		}
		from++
	}
	return limit, nil
}

// lagging returns the pieces that are known to lack a revision.
func (all pieces) lagging() pieces {
	return slices.DeleteFunc(slices.Clone(all), func(p *piece) bool { return p.source == nil || p.behind <= p.resolved })
}

// mayLack reports whether a lagging piece may have a change at a revision that it does not hold.
func (all pieces) mayLack(revision int64) bool {
	return slices.ContainsFunc(all, func(p *piece) bool { return revision <= p.behind && p.reach(revision-1, true) < revision })
}
