package capacity

import "github.com/hawser-kv/hawser/proto/placementpb"

// This file chooses the size at which ranges split.
//
// Writes to one range share Raft entries and messages, so each further range costs CPU. Small ranges
// pay for that where they can be spread over members. While every member holds everything, they
// only bound a snapshot: a range that saturates its worker splits at any size. A snapshot must also fit into the
// free disk space, whatever the setting.

const (
	// unspreadBytes is the default while every voting member holds every range.
	unspreadBytes = 4 << 30
	// missedBytes replaces it for a range of which an absent member has missed one part in missedShare. The member is then
	// about to need a snapshot, whose size bounds the pause of the range if its quorum needs that member.
	missedBytes, missedShare = 512 << 20, 4
	// fittingRanges bounds the splits for free disk space, which would otherwise cut a large and nearly full volume into
	// hundreds of thousands of ranges. A member gets at most twice as many on average.
	fittingRanges = 128
)

// RangeSizeLimit returns the size at which a range splits, if the setting in force is limit and an absent member has missed so many
// bytes of its writes. A range that has missed less is not split, because its new part would need a snapshot in place of a cheaper replay.
func RangeSizeLimit(members *placementpb.NodeList, limit, size int64, missed float64) int64 {
	if NeedsSnapshotSoon(size, missed) && members.GetHeader().GetSettings().GetRangeMaxBytes() == 0 {
		return min(limit, missedBytes)
	}
	return limit
}

// NeedsSnapshotSoon reports whether a member that has missed so many bytes of a range's writes is about to outrun its log.
func NeedsSnapshotSoon(size int64, missed float64) bool { return missedShare*missed > float64(size) }

// FittingRangeSize returns the size at which a range splits if its members' disks take snapshots of fits bytes, and a member
// holds heldBytes on average.
func FittingRangeSize(fits, heldBytes int64) int64 { return max(fits, heldBytes/fittingRanges) }

// RangeSizeSettings returns the settings in force for the members and their replica target, with all defaults.
// Learners do not count, because balancing moves nothing to them. members may be nil.
func RangeSizeSettings(members *placementpb.NodeList, replicas int) *placementpb.Settings {
	stored, voters := members.GetHeader().GetSettings(), 0
	for _, n := range members.GetNodes() {
		if n.Role.Votes() {
			voters++
		}
	}
	all := stored.WithDefaults()
	if stored.GetRangeMaxBytes() == 0 && voters <= replicas {
		*all.RangeMaxBytes = unspreadBytes
	}
	return all
}
