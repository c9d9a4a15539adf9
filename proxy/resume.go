package proxy

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// toResumable is ToGRPC for an error that ends a Watch or LeaseKeepAlive stream while its
// client is still there. clientv3 resumes only after Unavailable or Internal, so overload and
// the cancellation or timeout of an internal call become Unavailable.
func toResumable(stream context.Context, err error) error {
	err = ToGRPC(err)
	s := status.Convert(err)
	if stream.Err() == nil && (errors.Is(err, errTooManyRequests) || s.Code() == codes.Canceled || s.Code() == codes.DeadlineExceeded) {
		resumable := status.Error(codes.Unavailable, s.Message())
		if r, ok := errors.AsType[*refusal](err); ok {
			return &refusal{resumable, r.limit}
		}
		return resumable
	}
	return err
}
