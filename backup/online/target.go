package online

import (
	"bytes"
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// move replaces the prefix of the restored keys. Both may be equal.
type move struct{ from, to []byte }

func newMove(ctx context.Context, c Cluster, opts PrefixOptions) (move, error) {
	switch {
	case opts.ToTenant != "":
		listed, err := call(ctx, c, adminpb.NewTenantsClient(c.Conn).ListTenants, &adminpb.ListTenantsRequest{Name: opts.ToTenant})
		if err != nil {
			return move{}, err
		}
		if t := append(listed.Tenants, nil)[0]; t == nil || t.Removing || t.Importing {
			return move{}, status.Errorf(codes.FailedPrecondition, "tenant %q is being removed or imported", opts.ToTenant)
		}
		return move{opts.Prefix, slices.Concat(listed.Tenants[0].Prefix, opts.ToPrefix)}, nil
	case opts.ToPrefix != nil:
		return move{opts.Prefix, opts.ToPrefix}, nil
	}
	return move{opts.Prefix, opts.Prefix}, nil
}

// checkSparesTenants rejects the restore of a tenant's own backup over a tenant, unless the keys are moved into it.
func (m move) checkSparesTenants(ctx context.Context, c Cluster) error {
	listed, err := call(ctx, c, adminpb.NewTenantsClient(c.Conn).ListTenants, &adminpb.ListTenantsRequest{})
	if code := status.Code(err); err != nil && code != codes.Unimplemented && code != codes.PermissionDenied {
		return err
	}
	for _, t := range listed.GetTenants() {
		within := bytes.HasPrefix(m.to, t.Prefix)
		if within && bytes.Equal(m.from, m.to) || !within && bytes.HasPrefix(t.Prefix, m.to) {
			return status.Errorf(codes.FailedPrecondition, "this is a tenant's own backup, whose keys lack the tenant's prefix, "+
				`and prefix %q covers keys of tenant %q; restore it with --prefix "" --to-tenant NAME`, m.to, t.Name)
		}
	}
	return nil
}

// key returns a copy of a backup's key with the new prefix.
func (m move) key(saved []byte) []byte { return slices.Concat(m.to, saved[len(m.from):]) }

// savedGrants returns the spans of the backup that the cluster's grants will cover.
func (m move) savedGrants(grants []access.Grant) (saved []access.Grant) {
	back := move{m.to, m.from}
	for _, g := range grants {
		switch {
		case bytes.HasPrefix(g.Start, m.to):
			g.Start = back.key(g.Start)
		case bytes.Compare(g.Start, m.to) < 0:
			g.Start = m.from
		default:
			continue
		}
		switch {
		case g.End != nil && bytes.Compare(g.End, m.to) <= 0:
			continue
		case g.End != nil && bytes.HasPrefix(g.End, m.to):
			g.End = back.key(g.End)
		default:
			g.End = nil
		}
		saved = append(saved, g)
	}
	return saved
}
