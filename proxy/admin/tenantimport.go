package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// checkJump refuses to raise the cluster's revision by more than a later bump would cover.
func checkJump(r *adminpb.StepImportRequest, revision int64) error {
	jump := r.SourceRevision - revision
	return risk.Check(risk.New(risk.AllowRevisionJump, r.AllowRevisionJump || jump <= tenancy.MaxCutoverJump, "the cluster's revision would jump by %d, so the forced promotion of a standby "+
		"from before the jump would take it back for all clients, unless that number is added to its bump; let any standbys catch up after the import", jump))
}

// importService takes the server's steps of an import into a tenant.
type importService struct {
	access  Access
	router  confirmer
	tenants tenantChanger
	data    *tenantData
}

// StepImport takes one step of a tenant's import (R18). The sequencer judges the attempt, and this server the contents.
func (s *importService) StepImport(ctx context.Context, r *adminpb.StepImportRequest) (*adminpb.StepImportResponse, error) {
	var t *placementpb.Tenant
	done := false
	err := s.access.AsRoot(ctx, func(uint64) (err error) {
		tenants, permit := s.tenants.Current()
		revision, err := s.router.Confirm(ctx, permit)
		if err != nil {
			return err
		}
		t = tenants.ByName(r.Name)
		if t == nil {
			return noTenant(r.Name)
		}
		if err := checkJump(r, revision); err != nil {
			return err
		}
		done, err = s.stepImport(ctx, t, permit, r)
		return err
	})
	if err != nil {
		return nil, s.access.Status(err)
	}
	tenants, _ := s.tenants.Current()
	t = tenants.ByID(t.Id)
	if t == nil {
		return nil, noTenant(r.Name)
	}
	return &adminpb.StepImportResponse{Done: done, Id: t.Id, Prefix: t.Prefix, LeaseSecret: t.LeaseSecret, FirstRevision: t.Created, SourceRevisions: t.SourceRevisions}, nil
}

// stepImport takes a step for a tenant as it is under a permit.
func (s *importService) stepImport(ctx context.Context, t *placementpb.Tenant, permit uint64, r *adminpb.StepImportRequest) (done bool, err error) {
	c := &placementpb.TenantChange{
		Tenant:      &placementpb.Tenant{Name: t.Name, Id: t.Id, Import: &placementpb.TenantImport{Attempt: r.Attempt}},
		NextAttempt: r.NextAttempt, SourceRevision: r.SourceRevision,
	}
	loading := t.Import.GetLoading() && t.Import.Attempt == r.Attempt
	switch r.Step {
	case adminpb.StepImportRequest_STEP_BEGIN:
		c.Action = placementpb.TenantChange_ACTION_BEGIN_IMPORT
		c.Tenant.Import = nil
		if t.Import == nil { // a tenant that is in use is not even closed
			err = s.checkEmpty(ctx, t)
		}
	case adminpb.StepImportRequest_STEP_TAKE_OVER:
		c.Action = placementpb.TenantChange_ACTION_BEGIN_IMPORT
	case adminpb.StepImportRequest_STEP_CLEAR:
		if !loading {
			return true, nil
		}
		return s.data.empty(ctx, t, permit, true, &adminpb.RemoveTenantResponse{})
	case adminpb.StepImportRequest_STEP_LOAD:
		c.Action = placementpb.TenantChange_ACTION_LOAD_IMPORT
		c.Tenant.SourceRevisions = r.SourceRevisions
		err = s.checkEmpty(ctx, t)
	case adminpb.StepImportRequest_STEP_END:
		if len(r.Cutover) > 0 {
			c.Tenant.Cutover = new(placementpb.Cutover)
			if err := proto.Unmarshal(r.Cutover, c.Tenant.Cutover); err != nil {
				return false, status.Errorf(codes.InvalidArgument, "hawser: the import's cutover: %v", err)
			}
		}
		c.Action = placementpb.TenantChange_ACTION_END_IMPORT
		if loading {
			err = s.checkWhole(ctx, t, r)
		}
	default:
		err = status.Errorf(codes.InvalidArgument, "hawser: an import has no step %d", r.Step)
	}
	if err != nil {
		return false, err
	}
	return true, s.tenants.Change(ctx, c)
}

// checkEmpty refuses a tenant that has keys or leases.
func (s *importService) checkEmpty(ctx context.Context, t *placementpb.Tenant) error {
	keys, leases, err := s.data.contents(ctx, t)
	if err == nil && keys+leases > 0 {
		return status.Errorf(codes.FailedPrecondition, "hawser: tenant %q is not empty (keys: %d, leases: %d); import into a new tenant", t.Name, keys, leases)
	}
	return err
}

// checkWhole allows more leases than expected, because a late grant of an earlier attempt can add one without keys.
func (s *importService) checkWhole(ctx context.Context, t *placementpb.Tenant, r *adminpb.StepImportRequest) error {
	keys, leases, err := s.data.contents(ctx, t)
	if err == nil && (keys != r.Keys || leases < r.Leases) {
		return status.Errorf(codes.FailedPrecondition, "hawser: somebody else has changed tenant %q during the import: it has %d of %d keys, and %d of %d leases",
			t.Name, keys, r.Keys, leases, r.Leases)
	}
	return err
}
