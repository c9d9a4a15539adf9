// Package rangesize chooses the default size at which ranges split.
package rangesize

import "github.com/hawser-kv/hawser/proto/placementpb"

// This file chooses the size at which ranges split.
//
// Writes to one range share Raft entries and messages, so each further range costs CPU. Small ranges
// pay for that where they can be spread over members. While every member holds everything, they
// only bound a snapshot: a range that saturates its worker splits at any size. A snapshot must also fit into the
// free disk space, whatever the setting: placement/control/sizelimits.go lowers the size for that.

// unspreadBytes is the default while every voting member holds every range.
const unspreadBytes = 4 << 30

// Settings returns the settings in force for the members and their replica target, with all defaults.
// Learners do not count, because balancing moves nothing to them. members may be nil.
func Settings(members *placementpb.NodeList, replicas int) *placementpb.Settings {
	stored, voters := members.GetHeader().GetSettings(), 0
	for _, n := range members.GetNodes() {
		if n.Role.Votes() {
			voters++
		}
	}
	all := stored.WithDefaults()
	if stored.GetRangeMaxBytes() == 0 {
		*all.RangeMaxBytes = 256 << 20
		if voters <= replicas {
			*all.RangeMaxBytes = unspreadBytes
		}
	}
	return all
}
