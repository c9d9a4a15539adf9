package admin

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// checkJump refuses to raise the cluster's revision by more than a later bump would cover.
func checkJump(r *adminpb.StepImportRequest, revision int64) error {
	jump := r.SourceRevision - revision
	return risk.Check(risk.New(risk.AllowRevisionJump, r.AllowRevisionJump || jump <= tenancy.MaxCutoverJump, "the cluster's revision would jump by %d, so the forced promotion of a standby "+
		"from before the jump would take it back for all clients, unless that number is added to its bump; let any standbys catch up after the import", jump))
}

// StepImport takes one step of a tenant's import (R18). The sequencer judges the attempt, and this server the contents.
func (s *Service) StepImport(ctx context.Context, r *adminpb.StepImportRequest) (*adminpb.StepImportResponse, error) {
	var t *placementpb.Tenant
	done := false
	err := s.Access.AsRoot(ctx, func(uint64) (err error) {
		tenants, permit := s.Tenants.Current()
		revision, err := s.Router.Confirm(ctx, permit)
		if err != nil {
			return err
		}
		if t = tenants.ByName(r.Name); t == nil {
			return noTenant(r.Name)
		}
		if err := checkJump(r, revision); err != nil {
			return err
		}
		done, err = s.stepImport(ctx, t, permit, r)
		return err
	})
	if err != nil {
		return nil, s.Access.Status(err)
	}
	tenants, _ := s.Tenants.Current()
	if t = tenants.ByID(t.Id); t == nil {
		return nil, noTenant(r.Name)
	}
	return &adminpb.StepImportResponse{Done: done, Id: t.Id, Prefix: t.Prefix, LeaseSecret: t.LeaseSecret, FirstRevision: t.Created, SourceRevisions: t.SourceRevisions}, nil
}

// stepImport takes a step for a tenant as it is under a permit.
func (s *Service) stepImport(ctx context.Context, t *placementpb.Tenant, permit uint64, r *adminpb.StepImportRequest) (done bool, err error) {
	c := &placementpb.TenantChange{
		Tenant:      &placementpb.Tenant{Name: t.Name, Id: t.Id, Import: &placementpb.TenantImport{Attempt: r.Attempt}},
		NextAttempt: r.NextAttempt, SourceRevision: r.SourceRevision,
	}
	loading := t.Import.GetLoading() && t.Import.Attempt == r.Attempt
	switch r.Step {
	case adminpb.StepImportRequest_STEP_BEGIN:
		c.Action, c.Tenant.Import = placementpb.TenantChange_ACTION_BEGIN_IMPORT, nil
		if t.Import == nil { // a tenant that is in use is not even closed
			err = s.checkEmpty(ctx, t)
		}
	case adminpb.StepImportRequest_STEP_TAKE_OVER:
		c.Action = placementpb.TenantChange_ACTION_BEGIN_IMPORT
	case adminpb.StepImportRequest_STEP_CLEAR:
		if !loading {
			return true, nil
		}
		return s.empty(ctx, t, permit, true, &adminpb.RemoveTenantResponse{})
	case adminpb.StepImportRequest_STEP_LOAD:
		c.Action, err = placementpb.TenantChange_ACTION_LOAD_IMPORT, s.checkEmpty(ctx, t)
		c.Tenant.SourceRevisions = r.SourceRevisions
	case adminpb.StepImportRequest_STEP_END:
		if len(r.Cutover) > 0 {
			c.Tenant.Cutover = new(placementpb.Cutover)
			if err := proto.Unmarshal(r.Cutover, c.Tenant.Cutover); err != nil {
				return false, status.Errorf(codes.InvalidArgument, "hawser: the import's cutover: %v", err)
			}
		}
		if c.Action = placementpb.TenantChange_ACTION_END_IMPORT; loading {
			err = s.checkWhole(ctx, t, r)
		}
	default:
		err = status.Errorf(codes.InvalidArgument, "hawser: an import has no step %d", r.Step)
	}
	if err != nil {
		return false, err
	}
	return true, s.Tenants.Change(ctx, c)
}

func (s *Service) checkEmpty(ctx context.Context, t *placementpb.Tenant) error {
	keys, leases, err := s.contents(ctx, t)
	if err == nil && keys+leases > 0 {
		return status.Errorf(codes.FailedPrecondition, "hawser: tenant %q is not empty (keys: %d, leases: %d); import into a new tenant", t.Name, keys, leases)
	}
	return err
}

// checkWhole allows more leases than expected, because a late grant of an earlier attempt can add one without keys.
func (s *Service) checkWhole(ctx context.Context, t *placementpb.Tenant, r *adminpb.StepImportRequest) error {
	keys, leases, err := s.contents(ctx, t)
	if err == nil && (keys != r.Keys || leases < r.Leases) {
		return status.Errorf(codes.FailedPrecondition, "hawser: somebody else has changed tenant %q during the import: it has %d of %d keys, and %d of %d leases",
			t.Name, keys, r.Keys, leases, r.Leases)
	}
	return err
}

// contents counts the keys under a tenant's prefix, and its leases.
func (s *Service) contents(ctx context.Context, t *placementpb.Tenant) (keys, leases int64, err error) {
	if keys, err = s.countKeys(ctx, t); err != nil {
		return 0, 0, err
	}
	listed, err := s.Tenants.Listed(ctx)
	return keys, int64(len(leasesOf(t, listed))), err
}

// countKeys counts the keys under a tenant's prefix.
func (s *Service) countKeys(ctx context.Context, t *placementpb.Tenant) (int64, error) {
	first := &pb.RangeRequest{Key: t.Prefix, RangeEnd: t.RangeEnd(), KeysOnly: true, Limit: 1}
	res, err := s.Router.Do(ctx, &mvcc.Request{Range: first, Permit: placementpb.Unchecked})
	if err != nil {
		return 0, err
	}
	return max(res.Range.Count, int64(len(res.Range.Kvs))), nil
}
