package guard

import (
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Refusal returns the error for a refusal by authentication.
func Refusal(why placementpb.AuthRefusal) error { return &placementpb.AuthError{Refusal: why} }

// Refusals that the guard makes itself.
var (
	ErrPermissionDenied = Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_DENIED)

	errInvalidToken = Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_INVALID_TOKEN)
	errUserEmpty    = Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_USER_EMPTY)
	errOldRevision  = Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_OLD_REVISION)
)

var (
	// ErrTenantChanged makes a request start over, because it was translated for another tenant, or without its lease secret.
	ErrTenantChanged = errors.New("proxy: the caller's tenant has changed")
	// ErrLeftTenant ends a stream. clientv3 does not resume after its code.
	ErrLeftTenant = status.Error(codes.PermissionDenied, "hawser: the user has joined or left a tenant: etcdserver: permission denied")
	// ErrDisconnected ends the streams of a user at an administrator's request.
	ErrDisconnected = status.Error(codes.Unavailable, "hawser: an administrator has ended this user's connections")
)
