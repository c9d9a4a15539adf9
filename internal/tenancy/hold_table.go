package tenancy

import (
	"math"
	"slices"
	"strings"
	"unicode"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The code in hold_*.go keeps history for those who copy it, while tenants compact (R17).
//
// The sequencer decides on holds with a [HoldTable] and replicates them. Each server has a [HoldCopy], through
// which its copiers take theirs. A hold only delays the removal of history. It never changes what a
// client may read, and no copier's correctness depends on it.

const (
	// MaxHolds bounds the number of holds, which every server receives at each change.
	MaxHolds = 32
	// maxOwner bounds the name of an owner, in bytes.
	maxOwner = 200
	// reviewMillis is the least time between two meta entries for the progress of all owners.
	reviewMillis = 1000
	// idleSteps is how often an idle time is stored within the bound, so a failover extends a hold by
	// that fraction of the bound at most.
	idleSteps = 8
)

// HoldOwner returns a valid name for any text that is not empty. It keeps the end of a long one.
func HoldOwner(text string) string {
	text = strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '?'
	}, text)
	if len(text) > maxOwner {
		text = "..." + strings.ToValidUTF8(text[len(text)-maxOwner+len("..."):], "")
	}
	return text
}

// LowestHold returns the lowest revision of the holds, or math.MaxInt64. h may be nil.
func LowestHold(h *placementpb.Holds) int64 {
	lowest := int64(math.MaxInt64)
	for _, one := range h.GetHolds() {
		lowest = min(lowest, one.Revision)
	}
	return lowest
}

// HoldTable is the sequencer's holds. It is a state machine without a clock, and not safe for concurrent use.
// Its methods return the next state to replicate, or nil. A bound of 0 allows no holds.
type HoldTable struct {
	// proposed is the last state that was returned. entries has the same owners, with their later progress.
	proposed *placementpb.Holds
	entries  []holdEntry
	// surrendered only rises.
	surrendered int64
	// unreviewed is the time since the last review. All times are in milliseconds.
	unreviewed int64
}

type holdEntry struct {
	owner    string
	revision int64
	idle     int64
	// renewed and advanced say what the owner has done since the last review.
	renewed, advanced bool
}

// NewHoldTable continues from the replicated state, which may be nil.
func NewHoldTable(stored *placementpb.Holds) HoldTable {
	t := HoldTable{proposed: stored, surrendered: stored.GetSurrendered()}
	for _, h := range stored.GetHolds() {
		t.entries = append(t.entries, holdEntry{owner: h.Owner, revision: h.Revision, idle: h.IdleMs})
	}
	return t
}

// Lowest returns the lowest revision in the last state that was returned, or math.MaxInt64.
func (t *HoldTable) Lowest() int64 { return LowestHold(t.proposed) }

// Request takes a request while the newest revision is newest. A renewal waits for the next review.
func (t *HoldTable) Request(r *placementpb.HoldRequest, newest, boundMillis int64) *placementpb.Holds {
	i, found := slices.BinarySearchFunc(t.entries, r.Owner, func(e holdEntry, owner string) int { return strings.Compare(e.owner, owner) })
	revision := min(r.Revision, newest)
	switch keep := r.Action == placementpb.HoldRequest_ACTION_KEEP; {
	case keep && found:
		e := &t.entries[i]
		e.renewed, e.advanced, e.revision = true, e.advanced || revision > e.revision, max(e.revision, revision)
		return nil
	case keep && boundMillis > 0 && revision > 0 && len(t.entries) < MaxHolds && r.Owner != "" && r.Owner == HoldOwner(r.Owner):
		// An owner whose hold has lapsed must not get the same history back.
		t.entries = slices.Insert(t.entries, i, holdEntry{owner: r.Owner, revision: max(revision, t.surrendered), advanced: true})
	case r.Action == placementpb.HoldRequest_ACTION_RELEASE && found:
		t.entries = slices.Delete(t.entries, i, i+1)
	case r.Action == placementpb.HoldRequest_ACTION_GIVE_WAY && t.Lowest() < revision:
		t.surrendered = max(t.surrendered, revision)
		for i := range t.entries {
			t.entries[i].revision = max(t.entries[i].revision, revision)
		}
	default:
		return nil
	}
	return t.propose()
}

// Tick lets time pass. A hold ends when its owner has, for the whole bound, been silent or stayed at one
// revision below the highest floor. Progress is replicated only once a floor has passed the hold.
func (t *HoldTable) Tick(passedMillis, boundMillis int64, highestFloor func() int64) *placementpb.Holds {
	if len(t.entries) == 0 {
		return nil
	}
	if t.unreviewed += passedMillis; t.unreviewed < min(reviewMillis, boundMillis/idleSteps) {
		return nil
	}
	floor, changed, kept := highestFloor(), false, t.entries[:0]
	for i, e := range t.entries {
		if e.idle += t.unreviewed; e.advanced || e.renewed && e.revision >= floor {
			e.idle = 0
		}
		if e.idle >= boundMillis {
			t.surrendered, changed = max(t.surrendered, floor), true
			continue
		}
		stored := t.proposed.Holds[i]
		changed = changed || stored.Revision < min(e.revision, floor) || max(e.idle-stored.IdleMs, stored.IdleMs-e.idle) > boundMillis/idleSteps
		kept = append(kept, holdEntry{owner: e.owner, revision: e.revision, idle: e.idle})
	}
	if t.entries, t.unreviewed = kept, 0; !changed {
		return nil
	}
	return t.propose()
}

func (t *HoldTable) propose() *placementpb.Holds {
	t.proposed = &placementpb.Holds{Surrendered: t.surrendered}
	for _, e := range t.entries {
		t.proposed.Holds = append(t.proposed.Holds, &placementpb.Hold{Owner: e.owner, Revision: e.revision, IdleMs: e.idle})
	}
	return t.proposed
}
