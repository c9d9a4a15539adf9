package placementpb

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// MaxFollowDetailBytes bounds FollowState.Detail.
const MaxFollowDetailBytes = 128 << 10

// UnknownLeaseTTL is the TTL, in seconds, of a lease that a follower knows only from its keys. It is
// long, so that a forced promotion does not delete those keys at once.
const UnknownLeaseTTL = 601

// ErrGRPCReadOnly is what a client gets for a write that the sequencer rejects because the cluster
// is read-only. Nothing was applied.
var ErrGRPCReadOnly = status.Error(codes.FailedPrecondition, "hawser: the cluster is read-only: it follows another cluster, or is fenced")

// ReadOnly reports whether clients' writes are rejected. s may be nil.
func (s *FollowState) ReadOnly() bool { return s.GetMode() != FollowMode_FOLLOW_MODE_NONE }

// Ingests reports whether the writer may apply revisions. s may be nil.
func (s *FollowState) Ingests() bool {
	mode := s.GetMode()
	return mode == FollowMode_FOLLOW_MODE_LOADING || mode == FollowMode_FOLLOW_MODE_FOLLOWING || mode == FollowMode_FOLLOW_MODE_PROMOTING
}

// PlaceholdersTo returns the revision up to which a load may have invented changes, or 0. s may be nil.
func (s *FollowState) PlaceholdersTo() int64 { return max(s.GetLoadedTo(), s.GetFlooredTo()) }
