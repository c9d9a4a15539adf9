package keyspace

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// errNotLoaded is not Unavailable, because etcd's client retries a snapshot for ever on that code.
var errNotLoaded = status.Error(codes.FailedPrecondition,
	"hawser: this follower has not finished loading its source, so there is nothing to back up yet; see `hawser follow status`")

// checkLoaded returns an error if a point, which the sequencer has just given, is in the middle of a
// load. The node's copy of the state is at least as new as the point, so the load may have ended since.
func (k *Keyspace) checkLoaded(at router.Point) error {
	state := k.followState()
	if state.GetMode() == placementpb.FollowMode_FOLLOW_MODE_LOADING || max(at.Compacted, 0) < state.GetLoadedTo() || at.Revision < state.GetFlooredTo() {
		return errNotLoaded
	}
	return nil
}

// HasGapAbove reports whether the compacted history above a revision is not the true one: a load has
// invented changes below its compacted revision or its floors, or a bump or a recovery has skipped lost ones.
func (k *Keyspace) HasGapAbove(revision int64) bool {
	state := k.followState()
	return revision+1 < state.PlaceholdersTo() || revision < max(state.GetBumpedTo(), k.recoveries.Load().Floor(rangepb.Span{}))
}
