// Package feature is the table of what each cluster version allows. Code asks for a feature by
// name, and only this table knows its version.
package feature

import (
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Feature is a format or a protocol rule that all members must know before any of them uses it.
type Feature struct {
	since placementpb.Version
	// subject is a plural noun phrase that names the feature in its refusal.
	subject string
}

// Since returns the lowest cluster version that allows the feature.
func (f Feature) Since() placementpb.Version { return f.since }

// In reports whether a cluster version allows the feature. The unknown version, 0, allows none.
func (f Feature) In(v placementpb.Version) bool { return v >= f.since }

// Refusal tells an operator why the feature is not available, and what to do. A member that has not
// started holds the version back too.
func (f Feature) Refusal() string {
	return fmt.Sprintf("%s need cluster version %d: upgrade every member, then run `hawser upgrade finish` "+
		"(start all members first; a new or restored cluster needs only all its members to start)", f.subject, f.since)
}

// Err returns the refusal as the error of a gRPC call.
func (f Feature) Err() error { return status.Error(codes.FailedPrecondition, "hawser: "+f.Refusal()) }
