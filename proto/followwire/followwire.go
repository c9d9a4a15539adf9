// Package followwire has the metadata that a follower, a move or a backup adds to its calls of etcd's API, and the
// errors that only such calls or a fence cause. Both the caller and the source use it. Released peers match on
// these keys and texts, so they must never change.
package followwire

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// ErrFenced rejects a call of a cluster or a tenant that has handed its writes over. The call has had no effect.
var ErrFenced = status.Error(codes.Unavailable, "hawser: this cluster is fenced; use the cluster that was promoted in its place")

// FollowerHeader is the metadata key by which a follower or a backup reads a cluster's own copy in
// any mode but Loading. It grants no permission: it only accepts that the answer may be outdated.
const FollowerHeader = "hawser-follower"

// TakesHolds is the value of a follower's FollowerHeader. A backup sends "1", and release 0.9.0 refuses a follower that does.
const TakesHolds = "2"

// FromFollower reports whether a call has FollowerHeader.
func FromFollower(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, FollowerHeader)) > 0
}

// UnsharedHeader is the metadata key by which a move into a tenant asks its source to answer only while it has no
// tenants (R19). The move's login could reach all their keys. It does not concern a tenant's user.
const UnsharedHeader = "hawser-unshared"

// ErrHasTenants rejects a call with UnsharedHeader.
var ErrHasTenants = status.Error(codes.FailedPrecondition, "hawser: the source of this move has tenants; see `hawser tenant status`")

// WantsUnshared reports whether a call has UnsharedHeader.
func WantsUnshared(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, UnsharedHeader)) > 0
}
