package proxy

import (
	"cmp"
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// errRequestTooLarge: the request as etcd would log it exceeds max-request-bytes (etcd/X7).
var errRequestTooLarge = errors.New("proxy: request is too large")

// errTooManyRequests is Unknown on the wire: etcd maps it to an error without a
// code (etcd/E3).
var errTooManyRequests = status.Error(codes.Unknown, rpctypes.ErrorDesc(rpctypes.ErrGRPCRequestTooManyRequests))

// errTransferTooLong has no name in etcd's own packages (etcd/MA6).
var errTransferTooLong = status.Error(codes.Unknown, "etcdserver: request timed out, leader transfer took too long")

// errShortage: the server's machine is short of file descriptors, memory or threads.
// Nothing was applied. A client that has other endpoints goes there.
var errShortage = status.Error(codes.Unavailable, "hawser: the server is short of file descriptors, memory or threads, try again later")

// errTenantBehind is what a client gets for tenancy.ErrBehind.
var errTenantBehind = status.Error(codes.Unavailable, "hawser: this server has not caught up with the creation of the tenant")

// errorTable is the one place where our errors become etcd's: code and text are
// what clients match on. The first row that errors.Is accepts
// counts.
var errorTable = []struct{ ours, etcd error }{
	{mvcc.ErrEmptyKey, rpctypes.ErrGRPCEmptyKey},
	{mvcc.ErrInvalidSortOption, rpctypes.ErrGRPCInvalidSortOption},
	{mvcc.ErrValueProvided, rpctypes.ErrGRPCValueProvided},
	{mvcc.ErrLeaseProvided, rpctypes.ErrGRPCLeaseProvided},
	{mvcc.ErrTooManyOps, rpctypes.ErrGRPCTooManyOps},
	{mvcc.ErrDuplicateKey, rpctypes.ErrGRPCDuplicateKey},
	{mvcc.ErrKeyNotFound, rpctypes.ErrGRPCKeyNotFound},
	{mvcc.ErrLeaseNotFound, rpctypes.ErrGRPCLeaseNotFound},
	{mvcc.ErrCompacted, rpctypes.ErrGRPCCompacted},
	{mvcc.ErrFutureRev, rpctypes.ErrGRPCFutureRev},
	{mvcc.ErrTooLarge, rpctypes.ErrGRPCRequestTooLarge},

	{router.ErrLeaseExists, rpctypes.ErrGRPCLeaseExist},

	{errRequestTooLarge, rpctypes.ErrGRPCRequestTooLarge},
	{ErrNotLeader, rpctypes.ErrGRPCNotLeader},
	{ErrBadTransferee, rpctypes.ErrGRPCBadLeaderTransferee},
	{ErrTransferTooLong, errTransferTooLong},

	{router.ErrNoSpace, rpctypes.ErrGRPCNoSpace},
	{router.ErrReadOnly, placementpb.ErrGRPCReadOnly},
	{router.ErrTooManyRequests, errTooManyRequests},
	{admission.ErrOverloaded, errTooManyRequests},
	{router.ErrTimeout, rpctypes.ErrGRPCTimeout},
	{router.ErrUnknownFate, rpctypes.ErrGRPCTimeoutDueToLeaderFail},
	{router.ErrCanceled, rpctypes.ErrGRPCCanceled},
	{router.ErrStopped, rpctypes.ErrGRPCStopped},

	{auth.ErrTooManyWaiting, errTooManyRequests},
	{tenancy.ErrBehind, errTenantBehind},

	{watch.ErrDamaged, rpctypes.ErrGRPCCorrupt},
	{watch.ErrStalled, rpctypes.ErrGRPCNoLeader},
	{watch.ErrShortage, errShortage},
}

// authErrors are etcd's errors for the refusals of authentication. One has no entry in
// etcd's table (etcd/E4).
var authErrors = map[placementpb.AuthRefusal]error{
	placementpb.AuthRefusal_AUTH_REFUSAL_ROOT_USER_MISSING:      rpctypes.ErrGRPCRootUserNotExist,
	placementpb.AuthRefusal_AUTH_REFUSAL_ROOT_ROLE_MISSING:      rpctypes.ErrGRPCRootRoleNotExist,
	placementpb.AuthRefusal_AUTH_REFUSAL_USER_EXISTS:            rpctypes.ErrGRPCUserAlreadyExist,
	placementpb.AuthRefusal_AUTH_REFUSAL_USER_EMPTY:             rpctypes.ErrGRPCUserEmpty,
	placementpb.AuthRefusal_AUTH_REFUSAL_USER_NOT_FOUND:         rpctypes.ErrGRPCUserNotFound,
	placementpb.AuthRefusal_AUTH_REFUSAL_ROLE_EXISTS:            rpctypes.ErrGRPCRoleAlreadyExist,
	placementpb.AuthRefusal_AUTH_REFUSAL_ROLE_EMPTY:             rpctypes.ErrGRPCRoleEmpty,
	placementpb.AuthRefusal_AUTH_REFUSAL_ROLE_NOT_FOUND:         rpctypes.ErrGRPCRoleNotFound,
	placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_NOT_GIVEN:   rpctypes.ErrGRPCPermissionNotGiven,
	placementpb.AuthRefusal_AUTH_REFUSAL_ROLE_NOT_GRANTED:       rpctypes.ErrGRPCRoleNotGranted,
	placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_NOT_GRANTED: rpctypes.ErrGRPCPermissionNotGranted,
	placementpb.AuthRefusal_AUTH_REFUSAL_INVALID_MANAGEMENT:     rpctypes.ErrGRPCInvalidAuthMgmt,
	placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_DENIED:      rpctypes.ErrGRPCPermissionDenied,
	placementpb.AuthRefusal_AUTH_REFUSAL_NOT_ENABLED:            rpctypes.ErrGRPCAuthNotEnabled,
	placementpb.AuthRefusal_AUTH_REFUSAL_FAILED:                 rpctypes.ErrGRPCAuthFailed,
	placementpb.AuthRefusal_AUTH_REFUSAL_INVALID_TOKEN:          rpctypes.ErrGRPCInvalidAuthToken,
	placementpb.AuthRefusal_AUTH_REFUSAL_OLD_REVISION:           rpctypes.ErrGRPCAuthOldRevision,
	placementpb.AuthRefusal_AUTH_REFUSAL_NO_PASSWORD:            status.Error(codes.Unknown, "auth: authentication failed, password was given for no password user"),
}

// tenantCodes are the codes of the refusals that concern tenants, which bring their own text.
var tenantCodes = map[placementpb.AuthRefusal]codes.Code{
	placementpb.AuthRefusal_AUTH_REFUSAL_TENANT_INVALID:   codes.InvalidArgument,
	placementpb.AuthRefusal_AUTH_REFUSAL_TENANT_NOT_FOUND: codes.NotFound,
	placementpb.AuthRefusal_AUTH_REFUSAL_TENANT_CONFLICT:  codes.FailedPrecondition,
}

// rangeErrors are etcd's errors for those of a range. Any other kind is a timeout.
var rangeErrors = map[rangepb.ErrorKind]error{
	rangepb.Corrupt:  rpctypes.ErrGRPCCorrupt,
	rangepb.Stopped:  rpctypes.ErrGRPCStopped,
	rangepb.NoSpace:  rpctypes.ErrGRPCNoSpace,
	rangepb.Busy:     errTooManyRequests,
	rangepb.Shortage: errShortage,
}

// ToGRPC returns the error that a client of etcd would see. What is a gRPC
// status already, or the end of the client's context (etcd/E2), passes; what
// the table does not know is Unknown with its text (etcd/E4).
// For the log, the error remembers which limit the request met, or why its outcome is unknown.
func ToGRPC(err error) error {
	if err == nil {
		return nil
	}
	if l, ok := limitOf(err); ok {
		return &refusal{etcdError(err), l}
	}
	if errors.Is(err, router.ErrUnknownFate) {
		return &ambiguousError{etcdError(err), err}
	}
	return etcdError(err)
}

// etcdError translates err. A known error wins over a context's error that it wraps, because that
// context may belong to a call between nodes.
func etcdError(err error) error {
	for _, row := range errorTable {
		if errors.Is(err, row.ours) {
			return row.etcd
		}
	}
	if refused, ok := errors.AsType[*placementpb.AuthError](err); ok {
		if error(refused) == tenancy.ErrFenced { // errors.Is would match any conflict
			return followwire.ErrFenced
		}
		if etcd := authErrors[refused.Refusal]; etcd != nil {
			return etcd
		}
		if code, ok := tenantCodes[refused.Refusal]; ok {
			return status.Error(code, refused.Error())
		}
	}
	if large, ok := errors.AsType[*router.ResponseTooLargeError](err); ok {
		// This is what gRPC says in etcd of a response that it does not send. Of one that we stop reading, Bytes is what was read.
		return status.Errorf(codes.ResourceExhausted, "grpc: trying to send message larger than max (%d vs. %d)", large.Bytes, large.Max)
	}
	if re, ok := errors.AsType[*rangepb.Error](err); ok {
		return cmp.Or(rangeErrors[re.Kind], rpctypes.ErrGRPCTimeout)
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return status.FromContextError(err).Err()
	}
	if _, ok := status.FromError(err); ok {
		return err
	}
	return status.Error(codes.Unknown, err.Error())
}
