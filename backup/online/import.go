package online

import (
	"bytes"
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// ImportTarget is a tenant, and root's connection to its cluster.
type ImportTarget struct {
	Tenant string
	Conn   grpc.ClientConnInterface
	// Timeout bounds each request.
	Timeout time.Duration
	// These accept the risks of the flags with their names.
	AllowExposedKeys, AllowRevisionJump bool
}

// ImportResult describes an import.
type ImportResult struct {
	// Revision is the tenant's first.
	Revision int64
	// Jump is by how much the cluster's revision may have risen to pass the source's, also after an error.
	Jump int64
	// Unsettled means that the import has failed, and could not be undone either. The tenant may still be closed or,
	// if the last step was applied, have all of the source.
	Unsettled bool
}

// Import fills an empty tenant, or one whose import is open. After an error, unless that is Unsettled, the tenant has
// nothing of this import. progress is told how many keys have been written.
func (t ImportTarget) Import(ctx context.Context, s *ImportSource, progress func(keys int64)) (r ImportResult, _ error) {
	listed, err := importCall(ctx, t, adminpb.NewTenantsClient(t.Conn).ListTenants, &adminpb.ListTenantsRequest{Name: t.Tenant})
	if err != nil {
		return r, err
	}
	described := append(listed.Tenants, nil)[0]
	if err := t.checkRoom(ctx, described, s); err != nil {
		return r, err
	}
	if err := t.checkUsers(ctx, described, s); err != nil {
		return r, err
	}
	a := t.newAttempt()
	a.sourceRevision = s.Revision
	tenant, err := a.begin(ctx, adminpb.StepImportRequest_STEP_BEGIN, 0)
	if err != nil && !importMayRetry(err) && ctx.Err() == nil {
		return r, err
	}
	if err == nil {
		w := &importWriter{attempt: a, tenant: tenant, progress: progress}
		r.Revision, err = w.fill(ctx, s)
		r.Jump = w.jump
	}
	if err != nil {
		r.Unsettled = ctx.Err() != nil || t.abandon(ctx, a.id) != nil
	}
	return r, err
}

// Abandon removes what an open import has written, and opens the tenant.
func (t ImportTarget) Abandon(ctx context.Context) error { return t.abandon(ctx, 0) }

// Clear is Abandon that leaves the import open, and so the tenant closed.
func (t ImportTarget) Clear(ctx context.Context) error {
	a := t.newAttempt()
	_, err := a.begin(ctx, adminpb.StepImportRequest_STEP_TAKE_OVER, 0)
	if err == nil {
		_, err = a.steps(ctx, &adminpb.StepImportRequest{Step: adminpb.StepImportRequest_STEP_CLEAR})
	}
	return err
}

// abandon takes over from an attempt first, so that none of its writes can follow.
func (t ImportTarget) abandon(ctx context.Context, from uint64) error {
	a := t.newAttempt()
	if _, err := a.begin(ctx, adminpb.StepImportRequest_STEP_TAKE_OVER, from); err != nil {
		return err
	}
	_, err := a.steps(ctx, &adminpb.StepImportRequest{Step: adminpb.StepImportRequest_STEP_CLEAR}, &adminpb.StepImportRequest{Step: adminpb.StepImportRequest_STEP_END})
	if status.Code(err) == codes.FailedPrecondition && t.opened(ctx) != nil { // an answer was lost
		return nil
	}
	return err
}

// opened returns the tenant if it is known to be open to its users, and otherwise nil.
func (t ImportTarget) opened(ctx context.Context) *adminpb.Tenant {
	listed, err := importCall(ctx, t, adminpb.NewTenantsClient(t.Conn).ListTenants, &adminpb.ListTenantsRequest{Name: t.Tenant})
	if err != nil || len(listed.Tenants) != 1 || listed.Tenants[0].Importing || listed.Tenants[0].Removing {
		return nil
	}
	return listed.Tenants[0]
}

// checkRoom rejects a source that cannot fit into the tenant's quota or its limit on leases.
func (t ImportTarget) checkRoom(ctx context.Context, tenant *adminpb.Tenant, s *ImportSource) error {
	check := func(what string, needed, allowed int64, command string) error {
		if allowed == 0 || needed <= allowed {
			return nil
		}
		return status.Errorf(codes.FailedPrecondition, "the snapshot needs %d %s, and tenant %q may have %d; raise that with `hawser %s set`", needed, what, t.Tenant, allowed, command)
	}
	quotas, err := importCall(ctx, t, adminpb.NewQuotasClient(t.Conn).ListQuotas, &adminpb.ListQuotasRequest{Prefix: tenant.GetPrefix()})
	for _, q := range quotas.GetQuotas() {
		if bytes.HasPrefix(tenant.GetPrefix(), q.Prefix) {
			err = cmp.Or(check("keys", s.Keys, q.Keys, "quota"), check("bytes", s.Bytes+s.Keys*int64(len(tenant.GetPrefix())), q.Bytes, "quota"))
		}
	}
	return cmp.Or(err, check("leases", int64(len(s.Leases)), tenant.GetLimit().GetLeases(), "tenant"))
}

// checkUsers refuses if the source kept some of its keys from a user of the tenant, who would get them all.
func (t ImportTarget) checkUsers(ctx context.Context, tenant *adminpb.Tenant, s *ImportSource) error {
	if t.AllowExposedKeys {
		return nil
	}
	exposed, err := s.hiddenFrom(ctx, tenant.GetUsers())
	if err != nil || len(exposed) == 0 {
		return err
	}
	return risk.Check(risk.New(risk.AllowExposedKeys, false, "roles are not imported, so %d users of the tenant, such as %.64q, could read keys that the source kept from them; "+
		"take them out of the tenant", len(exposed), exposed[0]))
}

// attempt is the one writer of an import, until another takes over.
type attempt struct {
	ImportTarget
	id uint64
	// sourceRevision lets the first step refuse a jump. It is 0 in an attempt that loads nothing.
	sourceRevision int64
}

func (t ImportTarget) newAttempt() attempt { return attempt{ImportTarget: t, id: rand.Uint64() | 1} }

func (a attempt) begin(ctx context.Context, step adminpb.StepImportRequest_Step, from uint64) (*placementpb.Tenant, error) {
	resp, err := importCall(ctx, a.ImportTarget, adminpb.NewTenantImportsClient(a.Conn).StepImport, &adminpb.StepImportRequest{
		Name: a.Tenant, Step: step, Attempt: from, NextAttempt: a.id, SourceRevision: a.sourceRevision, AllowRevisionJump: a.AllowRevisionJump,
	})
	return &placementpb.Tenant{Id: resp.GetId(), Prefix: resp.GetPrefix(), LeaseSecret: resp.GetLeaseSecret()}, err
}

// steps repeats each step until it is done, and returns the last answer.
func (a attempt) steps(ctx context.Context, all ...*adminpb.StepImportRequest) (resp *adminpb.StepImportResponse, err error) {
	for _, r := range all {
		r.Name, r.Attempt = a.Tenant, a.id
		for resp = nil; err == nil && !resp.GetDone(); {
			resp, err = importCall(ctx, a.ImportTarget, adminpb.NewTenantImportsClient(a.Conn).StepImport, r)
		}
	}
	return resp, err
}

// fill takes a closed tenant through the remaining steps, and returns its first revision.
func (w *importWriter) fill(ctx context.Context, s *ImportSource) (revision int64, err error) {
	before, err := importCall(ctx, w.ImportTarget, pb.NewKVClient(w.Conn).Range, &pb.RangeRequest{Key: w.tenant.Prefix, CountOnly: true})
	if err != nil {
		return 0, err
	}
	loading, err := w.steps(ctx, &adminpb.StepImportRequest{Step: adminpb.StepImportRequest_STEP_CLEAR},
		&adminpb.StepImportRequest{Step: adminpb.StepImportRequest_STEP_LOAD, SourceRevision: s.Revision, SourceRevisions: true, AllowRevisionJump: w.AllowRevisionJump})
	// A step without an answer may have been applied. It ends two revisions above the source's.
	if ahead := s.Revision - before.GetHeader().GetRevision(); ahead > 0 && (err == nil || importMayRetry(err) || ctx.Err() != nil) {
		w.jump = ahead + 2
	}
	w.tenant.Import, w.tenant.SourceRevisions = &placementpb.TenantImport{Attempt: w.id}, loading.GetSourceRevisions()
	if err == nil {
		err = w.write(ctx, s)
	}
	if err != nil {
		return 0, err
	}
	end, err := w.steps(ctx, &adminpb.StepImportRequest{Step: adminpb.StepImportRequest_STEP_END, Keys: s.Keys, Leases: int64(len(s.Leases)), Cutover: s.cutover})
	if status.Code(err) == codes.FailedPrecondition { // After a lost answer, the repeat finds no open import.
		if open := w.opened(ctx); open.GetId() == w.tenant.Id && w.survived(ctx, s, open.GetCompacted()) {
			return open.GetCompacted(), nil
		}
	}
	return end.GetFirstRevision(), err
}

// importCall makes a request that is safe to repeat.
func importCall[Req, Resp any](ctx context.Context, t ImportTarget, rpc func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) (Resp, error) {
	return tenancy.Repeat(ctx, t.Timeout, importMayRetry, rpc, req)
}

// importMayRetry reports whether a request may succeed if it is repeated. A server that has not yet seen the import's
// jump of the revision answers ErrFutureRev.
func importMayRetry(err error) bool {
	code, known := status.Code(err), rpctypes.Error(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded || known == rpctypes.ErrTooManyRequests || known == rpctypes.ErrFutureRev
}
