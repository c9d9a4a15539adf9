package placementpb

import (
	"time"

	"google.golang.org/protobuf/proto"
)

// Defaults and limits of the cluster settings.
const (
	DefaultRangeMaxBytes = 256 << 20
	DefaultMergeAfter    = time.Hour
	DefaultRepairAfter   = 30 * time.Minute

	// MinRangeMaxBytes keeps a mistyped size from cutting a store into millions of ranges.
	MinRangeMaxBytes = 64 << 10
	// AutoReplicas is the replica target that `auto` stands for. Five members then survive any
	// two failures.
	AutoReplicas = 5
	// MaxMetaVoters is the most voters that the meta group gets. More would only make each
	// decision wait for more disks.
	MaxMetaVoters = 5
)

// WithDefaults returns a copy in which every field is present. s may be nil.
func (s *Settings) WithDefaults() *Settings {
	all := &Settings{
		RangeMaxBytes: proto.Uint64(DefaultRangeMaxBytes),
		MergeAfterMs:  proto.Uint64(uint64(DefaultMergeAfter.Milliseconds())),
		RepairAfterMs: proto.Uint64(uint64(DefaultRepairAfter.Milliseconds())),
		PlannerOff:    proto.Bool(false),
	}
	if s != nil {
		proto.Merge(all, s)
	}
	return all
}
