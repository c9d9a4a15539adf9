package usage

import "sync"

// RangeRecords remembers the measurements of one prefix by range, so that a lost range does not
// block the puts to the rest of the prefix. It is safe for concurrent use.
type RangeRecords struct {
	// ranges has a rangeRecord for each id.
	ranges sync.Map
}

type rangeRecord struct {
	last Amount
	// lost: the range has been estimated since.
	lost bool
}

func (h *RangeRecords) get(rangeID uint64) rangeRecord {
	stored, _ := h.ranges.Load(rangeID)
	r, _ := stored.(rangeRecord)
	return r
}

func (h *RangeRecords) set(rangeID uint64, r rangeRecord) { h.ranges.Store(rangeID, r) }

// estimate marks a range as lost. It returns the larger of its last measurement and what its
// replicas have, which are behind.
func (h *RangeRecords) estimate(rangeID uint64, stale Amount) Amount {
	last := h.get(rangeID).last
	h.set(rangeID, rangeRecord{last: last, lost: true})
	return last.Max(stale)
}
