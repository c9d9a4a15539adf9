package proxy

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
)

// authServer is etcd's Auth service. Changes go to S, which judges them; what is asked
// for is read on the node's own state, once it is that of S.
type authServer struct {
	pb.UnsafeAuthServer
	service
}

// change passes a change through its gates, and returns the header of its answer.
func (s *authServer) change(ctx context.Context, change *placementpb.AuthChange) (*pb.ResponseHeader, error) {
	h, err := behind(s.addOns.AuthChange, s.commit)(ctx, change)
	return h, ToGRPC(err)
}

// commit has the sequencer make a change as the caller. Its errors are gRPC's.
func (s *authServer) commit(ctx context.Context, change *placementpb.AuthChange) (*pb.ResponseHeader, error) {
	c, err := s.Guard.Who(ctx)
	if err != nil {
		return nil, ToGRPC(err)
	}
	res, err := s.Router.ChangeAuth(ctx, c.User, change)
	if err == nil {
		return s.headerAt(res.Revision), nil
	}
	if _, refused := errors.AsType[*placementpb.AuthError](err); refused {
		s.Guard.Count(err)
	}
	return nil, ToGRPC(err)
}

// awaitNewest waits until this node's state is not older than S's was when it was asked, which is what etcd
// reads through its log. It returns the cluster's revision.
func (s *authServer) awaitNewest(ctx context.Context) (int64, error) {
	res, err := s.Router.ChangeAuth(ctx, "", nil)
	if err != nil {
		return 0, err
	}
	for {
		v := s.Guard.View()
		if v.Revision() > res.AuthRevision || v.Revision() == res.AuthRevision && v.Enabled() == res.Enabled {
			return res.Revision, nil
		}
		select {
		case <-s.Guard.Changed(v):
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// ask reads the newest state as the caller.
func (s *authServer) ask(ctx context.Context, read func(c *guard.Caller) error) (*pb.ResponseHeader, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, s.RequestTimeout, router.ErrTimeout)
	defer cancel()
	// etcd looks at the token first.
	if _, err := s.Guard.Who(ctx); err != nil {
		return nil, ToGRPC(err)
	}
	revision, err := s.awaitNewest(ctx)
	if err == nil {
		var c guard.Caller
		if c, err = s.Guard.Who(ctx); err == nil { // on that state, or on one after it
			err = read(&c)
		}
	}
	if err != nil {
		if errors.Is(context.Cause(ctx), router.ErrTimeout) {
			err = router.ErrTimeout
		}
		return nil, ToGRPC(err)
	}
	return s.headerAt(revision), nil
}

// AuthStatus says whether authentication is on (etcd/A2). It needs no token.
func (s *authServer) AuthStatus(ctx context.Context, _ *pb.AuthStatusRequest) (_ *pb.AuthStatusResponse, err error) {
	resp := &pb.AuthStatusResponse{}
	resp.Header, err = s.ask(ctx, func(c *guard.Caller) error {
		resp.Enabled, resp.AuthRevision = c.View.Enabled(), c.View.Revision()
		return nil
	})
	return resp, err
}

// AuthEnable turns authentication on (etcd/A1).
func (s *authServer) AuthEnable(ctx context.Context, _ *pb.AuthEnableRequest) (*pb.AuthEnableResponse, error) {
	h, err := s.change(ctx, &placementpb.AuthChange{Change: &placementpb.AuthChange_Enable{Enable: &placementpb.AuthEnable{}}})
	return &pb.AuthEnableResponse{Header: h}, err
}

// AuthDisable turns it off (etcd/A1).
func (s *authServer) AuthDisable(ctx context.Context, _ *pb.AuthDisableRequest) (*pb.AuthDisableResponse, error) {
	h, err := s.change(ctx, &placementpb.AuthChange{Change: &placementpb.AuthChange_Disable{Disable: &placementpb.AuthDisable{}}})
	return &pb.AuthDisableResponse{Header: h}, err
}

// Login is a request for a token.
type Login struct{ User, Password string }

// Authenticate gives a token for a password (etcd/A3). The password is compared outside
// of everything that others wait for, on the state that is then looked at again.
func (s *authServer) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	password := r.Password
	r.Password = "" // nothing that logs or measures requests sees it
	revision, err := s.awaitNewest(ctx)
	if err != nil {
		return nil, ToGRPC(err)
	}
	token, err := behind(s.addOns.Login, s.authenticate)(ctx, Login{User: r.Name, Password: password})
	if err != nil {
		return nil, ToGRPC(err)
	}
	return &pb.AuthenticateResponse{Header: s.headerAt(revision), Token: token}, nil
}

// authenticate returns a token. A change that leaves the user's password alone does not repeat the comparison.
func (s *authServer) authenticate(ctx context.Context, login Login) (string, error) {
	user, password := login.User, login.Password
	var matched []byte
	for {
		v := s.Guard.View()
		if !v.Enabled() {
			return "", guard.Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_NOT_ENABLED)
		}
		hash, none, ok := v.Password(user)
		if none {
			return "", guard.Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_NO_PASSWORD)
		}
		if matched == nil || !bytes.Equal(hash, matched) {
			// The users of a tenant have one turn between them.
			claimed := guard.CallerAt(v, user)
			right, err := s.Passwords.Compare(ctx, claimed.Principal(), ok, hash, password)
			if err != nil {
				return "", err
			}
			if !right {
				s.Logger.Warn("invalid authentication was requested", zap.String("user", user))
				return "", guard.Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_FAILED)
			}
			matched = hash
		}
		token, err := s.Guard.Tokens.Assign(user, v.Revision())
		if err != nil {
			return "", err
		}
		// A token is good from here on. If the state has changed before it was there,
		// nobody has voided it.
		if now := s.Guard.View(); now == v {
			return token, nil
		}
		s.Guard.Tokens.EndToken(token)
	}
}

// hash returns the hash of a new password. Unlike etcd, it does that work only for a caller who may
// change users, and catches up with the sequencer before it denies that permission.
func (s *authServer) hash(ctx context.Context, user, password string) (string, error) {
	if err := s.Passwords.CheckLength(password); err != nil {
		return "", err
	}
	if c, err := s.Guard.Who(ctx); err != nil {
		return "", err
	} else if c.View.Admin(c.User) != nil {
		s.Guard.CatchUp(ctx, s.Router)
	}
	if _, err := s.Guard.Admin(ctx); err != nil {
		return "", err
	}
	return s.Passwords.Hash(ctx, user, password)
}

// UserAdd adds a user (etcd/A7).
func (s *authServer) UserAdd(ctx context.Context, r *pb.AuthUserAddRequest) (*pb.AuthUserAddResponse, error) {
	add := &placementpb.AuthAddUser{Name: r.Name, NoPassword: r.Options.GetNoPassword()}
	password := r.Password
	r.Password = ""
	if !add.NoPassword {
		var err error
		if add.Hash, err = s.hash(ctx, r.Name, password); err != nil {
			return nil, ToGRPC(err)
		}
	}
	h, err := s.change(ctx, &placementpb.AuthChange{Change: &placementpb.AuthChange_AddUser{AddUser: add}})
	return &pb.AuthUserAddResponse{Header: h}, err
}

// UserChangePassword gives a user another password, or the hash of one (etcd/A7).
func (s *authServer) UserChangePassword(ctx context.Context, r *pb.AuthUserChangePasswordRequest) (*pb.AuthUserChangePasswordResponse, error) {
	set := &placementpb.AuthSetPassword{Name: r.Name, Hash: r.HashedPassword}
	password := r.Password
	r.Password = ""
	if password != "" {
		var err error
		if set.Hash, err = s.hash(ctx, r.Name, password); err != nil {
			return nil, ToGRPC(err)
		}
	}
	h, err := s.change(ctx, &placementpb.AuthChange{Change: &placementpb.AuthChange_SetPassword{SetPassword: set}})
	return &pb.AuthUserChangePasswordResponse{Header: h}, err
}

// UserDelete deletes a user (etcd/A8).
func (s *authServer) UserDelete(ctx context.Context, r *pb.AuthUserDeleteRequest) (*pb.AuthUserDeleteResponse, error) {
	h, err := s.change(ctx, &placementpb.AuthChange{Change: &placementpb.AuthChange_DeleteUser{DeleteUser: &placementpb.AuthDeleteUser{Name: r.Name}}})
	return &pb.AuthUserDeleteResponse{Header: h}, err
}

// UserGet returns the roles of a user: to root, and to the user (etcd/A12).
func (s *authServer) UserGet(ctx context.Context, r *pb.AuthUserGetRequest) (_ *pb.AuthUserGetResponse, err error) {
	resp := &pb.AuthUserGetResponse{}
	resp.Header, err = s.ask(ctx, func(c *guard.Caller) error {
		if err := c.View.Admin(c.User); err != nil && r.Name != c.User {
			return s.Guard.Count(err)
		}
		roles, ok := c.View.RolesOf(r.Name)
		if !ok {
			return guard.Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_USER_NOT_FOUND)
		}
		resp.Roles = roles
		return nil
	})
	return resp, err
}

// UserList returns all users.
func (s *authServer) UserList(ctx context.Context, _ *pb.AuthUserListRequest) (_ *pb.AuthUserListResponse, err error) {
	resp := &pb.AuthUserListResponse{}
	resp.Header, err = s.ask(ctx, func(c *guard.Caller) error {
		if err := c.View.Admin(c.User); err != nil {
			return s.Guard.Count(err)
		}
		resp.Users = c.View.Users()
		return nil
	})
	return resp, err
}

// UserGrantRole gives a user a role (etcd/A9).
func (s *authServer) UserGrantRole(ctx context.Context, r *pb.AuthUserGrantRoleRequest) (*pb.AuthUserGrantRoleResponse, error) {
	h, err := s.change(ctx, &placementpb.AuthChange{Change: &placementpb.AuthChange_GrantRole{
		GrantRole: &placementpb.AuthGrantRole{User: r.User, Role: r.Role}}})
	return &pb.AuthUserGrantRoleResponse{Header: h}, err
}

// UserRevokeRole takes a role from a user (etcd/A8).
func (s *authServer) UserRevokeRole(ctx context.Context, r *pb.AuthUserRevokeRoleRequest) (*pb.AuthUserRevokeRoleResponse, error) {
	h, err := s.change(ctx, &placementpb.AuthChange{Change: &placementpb.AuthChange_RevokeRole{
		RevokeRole: &placementpb.AuthRevokeRole{User: r.Name, Role: r.Role}}})
	return &pb.AuthUserRevokeRoleResponse{Header: h}, err
}

// RoleAdd adds a role (etcd/A9).
func (s *authServer) RoleAdd(ctx context.Context, r *pb.AuthRoleAddRequest) (*pb.AuthRoleAddResponse, error) {
	h, err := s.change(ctx, &placementpb.AuthChange{Change: &placementpb.AuthChange_AddRole{AddRole: &placementpb.AuthAddRole{Name: r.Name}}})
	return &pb.AuthRoleAddResponse{Header: h}, err
}

// RoleDelete deletes a role, and takes it from all users (etcd/A9).
func (s *authServer) RoleDelete(ctx context.Context, r *pb.AuthRoleDeleteRequest) (*pb.AuthRoleDeleteResponse, error) {
	h, err := s.change(ctx, &placementpb.AuthChange{Change: &placementpb.AuthChange_DeleteRole{DeleteRole: &placementpb.AuthDeleteRole{Name: r.Role}}})
	return &pb.AuthRoleDeleteResponse{Header: h}, err
}

// RoleGet returns the permissions of a role: to root, and to who has it (etcd/A12).
func (s *authServer) RoleGet(ctx context.Context, r *pb.AuthRoleGetRequest) (_ *pb.AuthRoleGetResponse, err error) {
	resp := &pb.AuthRoleGetResponse{}
	resp.Header, err = s.ask(ctx, func(c *guard.Caller) error {
		if err := c.View.Admin(c.User); err != nil {
			if own, _ := c.View.RolesOf(c.User); !slices.Contains(own, r.Role) {
				return s.Guard.Count(err)
			}
		}
		permissions, ok := c.View.PermissionsOf(r.Role)
		switch {
		case !ok:
			return guard.Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_ROLE_NOT_FOUND)
		case r.Role == "root": // whatever was granted to it
			resp.Perm = []*authpb.Permission{{PermType: authpb.Permission_READWRITE, Key: []byte{}, RangeEnd: []byte{0}}}
			return nil
		}
		for _, p := range permissions {
			resp.Perm = append(resp.Perm, &authpb.Permission{
				PermType: authpb.Permission_Type(p.Access), Key: p.Interval.GetKey(), RangeEnd: p.Interval.GetRangeEnd(),
			})
		}
		return nil
	})
	return resp, err
}

// RoleList returns all roles.
func (s *authServer) RoleList(ctx context.Context, _ *pb.AuthRoleListRequest) (_ *pb.AuthRoleListResponse, err error) {
	resp := &pb.AuthRoleListResponse{}
	resp.Header, err = s.ask(ctx, func(c *guard.Caller) error {
		if err := c.View.Admin(c.User); err != nil {
			return s.Guard.Count(err)
		}
		resp.Roles = c.View.Roles()
		return nil
	})
	return resp, err
}

// RoleGrantPermission gives a role a permission (etcd/A10).
func (s *authServer) RoleGrantPermission(ctx context.Context, r *pb.AuthRoleGrantPermissionRequest) (*pb.AuthRoleGrantPermissionResponse, error) {
	grant := &placementpb.AuthGrantPermission{Role: r.Name}
	if r.Perm != nil {
		grant.Interval = &placementpb.AuthInterval{Key: r.Perm.Key, RangeEnd: r.Perm.RangeEnd}
		grant.Access = placementpb.AuthAccess(r.Perm.PermType)
	}
	h, err := s.change(ctx, &placementpb.AuthChange{Change: &placementpb.AuthChange_GrantPermission{GrantPermission: grant}})
	return &pb.AuthRoleGrantPermissionResponse{Header: h}, err
}

// RoleRevokePermission takes a permission from a role (etcd/A10).
func (s *authServer) RoleRevokePermission(ctx context.Context, r *pb.AuthRoleRevokePermissionRequest) (*pb.AuthRoleRevokePermissionResponse, error) {
	h, err := s.change(ctx, &placementpb.AuthChange{Change: &placementpb.AuthChange_RevokePermission{RevokePermission: &placementpb.AuthRevokePermission{
		Role: r.Role, Interval: &placementpb.AuthInterval{Key: r.Key, RangeEnd: r.RangeEnd}}}})
	return &pb.AuthRoleRevokePermissionResponse{Header: h}, err
}
