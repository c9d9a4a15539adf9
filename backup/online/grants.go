package online

import (
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// grants is auth.State.Grants, without dates, for a running Hawser or etcd.
func (c Cluster) grants(ctx context.Context) (all []access.Grant, err error) {
	defer func() {
		if status.Code(err) == codes.PermissionDenied {
			err = risk.Check(risk.New(risk.AllowExposedKeys, false, "only root can list who reads the prefix, so %s; run the command as root", access.Danger))
		}
	}()
	client := pb.NewAuthClient(c.Conn)
	// etcd 3.4 cannot tell whether authentication is on.
	if state, err := call(ctx, c, client.AuthStatus, &pb.AuthStatusRequest{}); !state.GetEnabled() && status.Code(err) != codes.Unimplemented {
		return nil, err
	}
	tenants, err := call(ctx, c, adminpb.NewTenantsClient(c.Conn).ListTenants, &adminpb.ListTenantsRequest{})
	if err != nil && status.Code(err) != codes.Unimplemented {
		return nil, err
	}
	inTenant := map[string]bool{}
	for _, t := range tenants.GetTenants() {
		for _, user := range t.Users {
			inTenant[user] = true
			all = append(all, access.Grant{User: user, Tenant: t.Name, Start: t.Prefix, End: rangepb.PrefixSpan(t.Prefix).End})
		}
	}
	users, err := call(ctx, c, client.UserList, &pb.AuthUserListRequest{})
	if err != nil {
		return nil, err
	}
	roles := map[string]*pb.AuthRoleGetResponse{}
	for _, user := range slices.DeleteFunc(users.Users, func(user string) bool { return inTenant[user] }) {
		held, err := call(ctx, c, client.UserGet, &pb.AuthUserGetRequest{Name: user})
		if err != nil {
			return nil, err
		}
		if slices.Contains(held.Roles, "root") {
			continue
		}
		for _, role := range held.Roles {
			if roles[role] == nil {
				if roles[role], err = call(ctx, c, client.RoleGet, &pb.AuthRoleGetRequest{Role: role}); err != nil {
					return nil, err
				}
			}
			for _, p := range roles[role].Perm {
				if keys := rangepb.SpanOf(p.Key, p.RangeEnd); p.PermType != authpb.Permission_WRITE {
					all = append(all, access.Grant{User: user, Start: keys.Start, End: keys.End})
				}
			}
		}
	}
	return all, nil
}
