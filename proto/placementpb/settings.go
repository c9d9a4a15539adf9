package placementpb

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
)

// A cluster setting is a field of Settings, which the sequencer replicates with the members. A new one needs its
// default and its limits here, a field of the same name in adminpb.ClusterSettings, and its text form in the command.

// Defaults and limits of the cluster settings.
const (
	DefaultMergeAfter  = time.Hour
	DefaultRepairAfter = 30 * time.Minute

	// MinRangeMaxBytes keeps a mistyped size from cutting a store into millions of ranges.
	MinRangeMaxBytes = 64 << 10
	maxRangeMaxBytes = 1 << 50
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
		RangeMaxBytes: proto.Uint64(0),
		MergeAfterMs:  proto.Uint64(uint64(DefaultMergeAfter.Milliseconds())),
		RepairAfterMs: proto.Uint64(uint64(DefaultRepairAfter.Milliseconds())),
		PlannerOff:    proto.Bool(false),
	}
	if s != nil {
		proto.Merge(all, s)
	}
	return all
}

// Check says what is wrong with the settings that an operator gives. s may be nil. minRangeBytes is
// MinRangeMaxBytes outside of tests.
func (s *Settings) Check(minRangeBytes uint64) error {
	if size := s.GetRangeMaxBytes(); size != 0 && (size < minRangeBytes || size > maxRangeMaxBytes) {
		return fmt.Errorf("range-max-bytes must be between %d KiB and 1 PiB, or off", minRangeBytes>>10)
	}
	return s.BackupPolicy().Check()
}
