package follow

import (
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Rules has the commands in which targets differ. This package has those of a whole cluster (R14). A command edits a
// Draft through Update, and returns the state that it has left. It sees neither the Admin nor a session.
type Rules interface {
	// Start calls Examine, admits the Candidate, and drafts the change with Candidate.Follow. A new source needs a
	// NewFenceBase, and a known one Candidate.Resume. verdict is the result of that edit: nil commits it.
	Start(t *background.Task, r *adminpb.StartFollowingRequest, verdict error) (*placementpb.FollowResult, error)
	// Promote takes a valid request, and the edit that begins an attempt. A forced promotion does not use that. It stops
	// following through UpdateWhenSilent, and continues above ForcedRevision.
	Promote(t *background.Task, r *adminpb.PromoteRequest, begin func(*Draft) error) (*placementpb.FollowResult, error)
	// Stop calls ReleaseBeforeStop before it erases the credentials.
	Stop(t *background.Task, discard bool) (*placementpb.FollowResult, error)
	// Status adds what only the target knows to StatusOf.
	Status(state *placementpb.FollowState, revision int64, now time.Time) *adminpb.FollowStatus
}
