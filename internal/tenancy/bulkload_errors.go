package tenancy

import (
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// ExceedsLimits reports whether a server has refused a request as too large. The server's limits may be lower than the defaults.
func ExceedsLimits(err error) bool {
	switch known := rpctypes.Error(err); known {
	case rpctypes.ErrTooManyOps, rpctypes.ErrRequestTooLarge:
		return true
	default: // gRPC's own limit has the code of etcd's NOSPACE.
		return status.Code(err) == codes.ResourceExhausted && !errors.As(known, new(rpctypes.EtcdError))
	}
}

// Unanswered reports whether a server was down, had no quorum or took too long. The request may have been applied.
func Unanswered(err error) bool {
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded
}
