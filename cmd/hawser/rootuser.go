package main

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// ensureRoot gives root a password and enables authentication. If both are so already it changes
// nothing, because a change would invalidate the clients' tokens.
func ensureRoot(ctx context.Context, srv *admin, password string) error {
	const root = "root"
	ctx, cancel := context.WithTimeout(ctx, 3*srv.timeout) // Up to three calls hash the password.
	defer cancel()
	auth := pb.NewAuthClient(srv.conn)
	setPassword := func() error {
		_, err := auth.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: root, Password: password})
		return err
	}
	switch _, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: root, Password: password}); rpctypes.Error(err) {
	case rpctypes.ErrAuthNotEnabled:
	case rpctypes.ErrAuthFailed:
		return srv.explain(setPassword())
	default:
		return srv.explain(err)
	}
	_, err := auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: root, Password: password})
	if rpctypes.Error(err) == rpctypes.ErrUserAlreadyExist {
		err = setPassword()
	}
	if err == nil {
		_, err = auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: root})
	}
	if err == nil || rpctypes.Error(err) == rpctypes.ErrRoleAlreadyExist {
		_, err = auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: root, Role: root})
	}
	if err == nil {
		_, err = auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
	}
	return srv.explain(err)
}
