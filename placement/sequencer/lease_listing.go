package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// listingMillis is how long the order of a list is kept for the next one.
const listingMillis = 60_000

// listing is the order of the last list of leases. All requests wait while the sequencer makes a list, so
// the next one sorts only the leases that were granted or renewed since.
type listing struct {
	// order is empty, or has every lease that is marked as listed.
	order []ordered
	until int64
}

// update returns all leases in the order of expiry.
func (l *listing) update(all map[int64]*Lease) []ordered {
	var changed []ordered
	first := len(l.order) == 0
	kept := slices.DeleteFunc(l.order, func(o ordered) bool {
		if o.lease.state != gone && o.lease.deadline != o.deadline {
			changed = append(changed, ordered{o.lease.deadline, o.id, o.lease})
			return true
		}
		return o.lease.state == gone
	})
	if len(kept)+len(changed) < len(all) {
		// In any order: sorted below.
		for id, lease := range all {
			if first || !lease.listed {
				lease.listed, changed = true, append(changed, ordered{lease.deadline, id, lease})
			}
		}
	}
	slices.SortFunc(changed, ordered.compare)
	l.order = append(kept, changed...)
	for k, c := len(kept), len(changed); c > 0; { // merges from the end, in place
		if k > 0 && l.order[k-1].compare(changed[c-1]) > 0 {
			k--
			l.order[k+c] = l.order[k]
		} else {
			c--
			l.order[k+c] = changed[c]
		}
	}
	return l.order
}

// IDs returns the ids of all leases: those that expire first come first.
func (t *LeaseTable) IDs() []int64 {
	all := t.listing.update(t.all)
	t.listing.until = t.now + listingMillis
	if invariants.Enabled && !slices.Equal(all, t.byDeadline()) {
		invariants.Failf("the kept order of %d leases differs from that of a sort of all %d", len(all), len(t.all))
	}
	ids := make([]int64, len(all))
	for i, o := range all {
		ids[i] = o.id
	}
	return ids
}
