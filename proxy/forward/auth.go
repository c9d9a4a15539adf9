package forward

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/standby"
)

var errUsersAwaitPromotion = status.Error(codes.FailedPrecondition, "hawser: this cluster follows a tenant; change users and roles after `hawser follow promote`")

// AuthChange lets only a primary change users and roles. Such a change is never forwarded.
func (f *Follower) AuthChange(ctx context.Context, change *placementpb.AuthChange, next proxy.AuthChangeHandler) (h *pb.ResponseHeader, err error) {
	err = f.standby.Write(ctx, f.ReserveCall(ctx, admission.Write), func(ctx context.Context, source *standby.Source) (err error) {
		switch {
		case source == nil:
			h, err = next(ctx, change)
			return err
		case source.OwnLogin:
			return errUsersAwaitPromotion
		}
		return standby.ErrAuthChange
	})
	return h, err
}

// Login also logs a user in at the source, once this cluster has accepted the password.
func (f *Follower) Login(ctx context.Context, login proxy.Login, next proxy.LoginHandler) (token string, err error) {
	token, err = next(ctx, login)
	source := f.standby.State().Source
	if err != nil || source == nil {
		return token, err
	}
	return source.Login(ctx, token, login.User, login.Password)
}
