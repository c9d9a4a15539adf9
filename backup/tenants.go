package backup

import (
	"fmt"

	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/fields"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// In etcd's format, a tenant is a role that may read and write its prefix. The tenant's record is in a
// field of that role which etcd ignores. So etcd confines the users to their prefixes, without
// translating keys, and Hawser gets the tenants back.
const tenantField protowire.Number = 7001

// readerField is in place of tenantField in a second role, which the tenant's read-only users have. It holds
// the tenant's id. etcd, and Hawser up to 0.5.0, let them read the prefix.
const readerField protowire.Number = 7002

// readerRole returns that role for a tenant's own. No name of a tenant has a slash.
func readerRole(s *auth.State, id uint64, own *authpb.Role) *authpb.Role {
	name, keys := string(own.Name)+"/read", own.KeyPermission[0]
	for s.Role(name) != nil {
		name += "_"
	}
	role := &authpb.Role{Name: []byte(name), KeyPermission: []*authpb.Permission{{PermType: authpb.Permission_READ, Key: keys.Key, RangeEnd: keys.RangeEnd}}}
	role.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, readerField, protowire.VarintType), id))
	return role
}

// exportTenants returns the role of each tenant by id. Their names differ from those of other roles.
func exportTenants(s *auth.State) map[uint64]*authpb.Role {
	roles, taken := map[uint64]*authpb.Role{}, map[string]bool{}
	for _, t := range s.Tenants().All() {
		name := "tenant:" + t.Name
		for s.Role(name) != nil || taken[name] {
			name += "_"
		}
		taken[name] = true
		role := &authpb.Role{Name: []byte(name), KeyPermission: []*authpb.Permission{{PermType: authpb.Permission_READWRITE, Key: t.Prefix, RangeEnd: t.RangeEnd()}}}
		record, _ := proto.MarshalOptions{Deterministic: true}.Marshal(t) // its name is ASCII
		role.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, tenantField, protowire.BytesType), record))
		roles[t.Id] = role
	}
	return roles
}

// tenantOfRole returns the tenant that a role stands for, or nil.
func tenantOfRole(r *authpb.Role) (*placementpb.Tenant, error) {
	record := fields.FindField(r.ProtoReflect().GetUnknown(), uint64(tenantField))
	if record == nil {
		return nil, nil
	}
	t := &placementpb.Tenant{}
	if err := proto.Unmarshal(record, t); err != nil {
		return nil, fmt.Errorf("%w: the tenant in role %.80q: %w", etcdfile.ErrDamaged, r.Name, err)
	}
	return t, nil
}
