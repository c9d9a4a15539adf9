package backup

import (
	"bytes"
	"errors"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file carries the boundaries that operators and rules have asked for into a restored cluster.

// ManualBoundaries returns the keys at which operators have split some ranges, which are in key order. pinned are the
// ids of those whose start an operator has asked for after the planner had chosen it.
func ManualBoundaries(ranges []*rangepb.RangeDescriptor, pinned []uint64) (keys [][]byte) {
	pinned = slices.Sorted(slices.Values(pinned))
	for _, d := range ranges {
		if _, isPinned := slices.BinarySearch(pinned, d.RangeId); len(d.Start) > 0 && (!d.AutomaticStart || isPinned) {
			keys = append(keys, d.Start)
		}
	}
	return keys
}

// checkPlacement says what is wrong with the rules, the boundaries or the labels of a configuration, which may be nil.
func checkPlacement(c *placementpb.Configuration) error {
	var previous []byte
	for _, key := range c.GetBoundaries() {
		if bytes.Compare(previous, key) >= 0 {
			return errors.New("the boundaries do not ascend")
		}
		previous = key
	}
	for _, m := range c.GetMembers() {
		if err := errors.Join(placementpb.CheckLabels(m.Labels), placementpb.CheckLabels(m.ConfiguredLabels)); err != nil {
			return err
		}
	}
	rules := c.GetSettings().GetRules().GetRules()
	for i, rule := range rules {
		if err := rule.Check(); err != nil {
			return err
		}
		if i > 0 && bytes.Compare(rules[i-1].Prefix, rule.Prefix) >= 0 {
			return errors.New("the prefixes of the rules do not ascend")
		}
	}
	return nil
}

// keptBoundaries returns the manual boundaries and those of the rules, ascending.
func (r *Restore) keptBoundaries() [][]byte {
	c := r.Meta.Configuration
	return ascending(slices.Concat(c.GetBoundaries(), c.GetSettings().GetRules().Boundaries()))
}

// fixedBoundaries returns the kept boundaries and those between the shares, ascending.
func (r *Restore) fixedBoundaries() [][]byte {
	keys := r.keptBoundaries()
	for _, s := range r.shares {
		if len(s.Start) > 0 {
			keys = append(keys, s.Start)
		}
	}
	return ascending(keys)
}

func ascending(keys [][]byte) [][]byte {
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal)
}

// IsManual reports whether an operator has asked for one of r.Boundaries, so that the planner must keep it.
func (r *Restore) IsManual(boundary []byte) bool {
	_, found := slices.BinarySearchFunc(r.Meta.Configuration.GetBoundaries(), boundary, bytes.Compare)
	return found
}
