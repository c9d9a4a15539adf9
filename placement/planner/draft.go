package planner

import (
	"cmp"
	"math"
	"slices"
)

// segment is a stretch of one range on paper.
type segment struct {
	// index is the range's in Cluster.Ranges. from and to are shares of its measure.
	index    int
	from, to float64
	// amount is the measure of the stretch.
	amount float64
	// origin has the range now, and place has the stretch in the draft.
	origin, place set
}

// draft is a placement of the ranges of a class on paper.
type draft struct {
	*class
	// segments are in no particular order until the draft is finished.
	segments []segment
	// held is what each member has of the class.
	held []float64
}

func (d *draft) clone() *draft {
	return &draft{d.class, slices.Clone(d.segments), slices.Clone(d.held)}
}

// relocate gives a segment to a set.
func (d *draft) relocate(at int, to set) {
	s := &d.segments[at]
	for _, n := range s.place.all() {
		d.held[n] -= s.amount
	}
	for _, n := range to.all() {
		d.held[n] += s.amount
	}
	s.place = to
}

// canCut reports whether it is worth cutting an amount off a segment.
func (d *draft) canCut(at int, amount float64) bool {
	s := &d.segments[at]
	return min(amount, s.amount-amount) > d.leastPiece && d.isCuttable(s.index)
}

// cut leaves a segment with its first amount, and returns the index of a new one for the rest.
func (d *draft) cut(at int, amount float64) (rest int) {
	left := &d.segments[at]
	right := *left
	left.to = left.from + (left.to-left.from)*amount/left.amount
	left.amount = amount
	right.from, right.amount = left.to, right.amount-amount
	d.segments = append(d.segments, right)
	return len(d.segments) - 1
}

// finish puts the segments in key order.
func (d *draft) finish() *draft {
	slices.SortFunc(d.segments, func(a, b segment) int { return cmp.Or(a.index-b.index, cmp.Compare(a.from, b.from)) })
	return d
}

// allotments returns the sets of the draft with what they hold, the largest first.
func (d *draft) allotments() []allotment {
	all := make([]allotment, len(d.segments))
	for at, s := range d.segments {
		all[at] = allotment{s.place, s.amount}
	}
	return mergeAllotments(all)
}

// surplus returns how much more than its quota a member holds.
func (d *draft) surplus(n int) float64 { return d.held[n] - d.quotas[n] }

// rating sums up a finished draft.
type rating struct {
	// strays counts the segments whose sets are not allowed.
	strays int
	// unevenness is the sum of the squared surpluses, in margins. worst is the member with the largest, and even is set if that is within its margin.
	unevenness float64
	worst      int
	even       bool
	// seams counts the changes of set between neighbours that could otherwise merge.
	sets, seams int
	// copied is the bytes of the replicas that the draft would create.
	copied float64
}

func (d *draft) rate() (r rating) {
	most := -1.0
	for _, n := range d.takers {
		off := math.Abs(d.surplus(n)) / d.margin(n)
		r.unevenness += off * off
		if off > most {
			r.worst, most = n, off
		}
	}
	r.even = most <= 1
	sets := map[set]bool{}
	for at := range d.segments {
		s := &d.segments[at]
		sets[s.place] = true
		r.strays += count(!d.allows(&s.place))
		r.copied += (s.to - s.from) * float64(d.Ranges[s.index].weight()) * float64(s.origin.distance(&s.place))
		if at > 0 {
			before := &d.segments[at-1]
			r.seams += count(before.place != s.place && d.couldMerge(before.index, s.index))
		}
	}
	r.sets = len(sets)
	return r
}

// couldMerge reports whether stretches of two ranges, or of the same, would merge if they had the same members.
func (c *class) couldMerge(i, j int) bool {
	r := &c.Ranges[j]
	automatic := j == i+1 && r.hasAutomaticStart() && !r.Divided
	return (i == j || automatic) && c.MaxBytes == 0 && c.MergeAfter > 0
}

// goalsOf returns the goal of each range that a finished draft changes, by its index.
func (d *draft) goalsOf(cause Cause, visit func(index int, goal *Goal)) {
	for rest := d.segments; len(rest) > 0; {
		goal, changed := &Goal{Cause: cause, measure: d.measure, takers: len(d.takers) + len(d.domain.silent)}, false
		first, last := rest[0], set{}
		for ; len(rest) > 0 && rest[0].index == first.index; rest = rest[1:] {
			s := &rest[0]
			if s.place != last {
				goal.parts = append(goal.parts, part{nodes: d.nodesOf(&s.place)})
			}
			goal.parts[len(goal.parts)-1].share += s.to - s.from
			changed, last = changed || s.place != s.origin, s.place
		}
		if changed {
			visit(first.index, goal)
		}
	}
}

func (c *class) nodesOf(s *set) (nodes []uint64) {
	for _, n := range s.all() {
		nodes = append(nodes, c.layout.members[n].NodeID)
	}
	return nodes
}
