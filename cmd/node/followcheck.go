package node

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/follow/grpcsource"
	"github.com/hawser-kv/hawser/follow/preflight"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
)

// sampleUser is the name in the token with which a check tries the source's JWT keys. It is nobody's, so
// the token permits nothing.
const sampleUser = "hawser-follow-check"

var errNoSourceToCheck = status.Error(codes.FailedPrecondition, "hawser: this cluster follows no source; name one with --source")

// ForTenant returns the same calls for the tenant that a request names (R19).
func (c followCalls) ForTenant(r *adminpb.MoveRequest) admin.Follower {
	c.tenant, c.discard = &r.Name, r.Discard
	return c
}

func (c followCalls) Check(ctx context.Context, r *adminpb.CheckFollowingRequest) (*adminpb.CheckFollowingResponse, error) {
	facts := preflight.Facts{Cluster: c.cluster()}
	_, err := c.run(ctx, func(a *follow.Admin, t *background.Task) (_ *adminpb.FollowStatus, err error) {
		if r.Start != nil {
			err = c.readStart(t, a, r.Start, &facts)
		} else if c.tenant != nil {
			err = c.readMove(t, a, &facts)
		} else {
			err = c.readFollowing(t, &facts)
		}
		if err != nil || errors.Is(facts.Refusal, errkind.ErrUnreachable) {
			return nil, err
		}
		watch := preflight.SampleInterval
		if r.Start != nil {
			watch = 0
		}
		if facts.Source, err = grpcsource.Survey(t, facts.Settings, facts.Cluster, watch); facts.Refusal == nil {
			facts.Refusal = err
		}
		return nil, t.Context().Err()
	})
	if err != nil {
		return nil, err
	}
	return &adminpb.CheckFollowingResponse{Findings: preflight.Findings(facts)}, nil
}

// Promote surveys an etcd source first, because its fence stops only writes. A short survey finds most risks at once,
// and a long one the clients that call only now and then.
func (c followCalls) Promote(ctx context.Context, r *adminpb.PromoteRequest) (*adminpb.FollowStatus, error) {
	return c.run(ctx, func(a *follow.Admin, t *background.Task) (*adminpb.FollowStatus, error) {
		return a.Promote(t, r, func(state *placementpb.FollowState) (err error) {
			record := follow.RecordOf(state)
			if record.SourceIsHawser || r.AllowDirectClients && r.AllowAuthBypass {
				return nil
			}
			facts := preflight.Facts{Cluster: c.cluster(), Settings: record.Source, Forward: state.Forward, Status: follow.StatusOf(state, 0, c.front.clock.Now())}
			watches := []time.Duration{preflight.SampleInterval, follow.QuietWindow}
			if r.AllowDirectClients {
				watches = []time.Duration{0}
			}
			for _, watch := range watches {
				if facts.Source, err = grpcsource.Survey(t, facts.Settings, facts.Cluster, watch); err != nil {
					return status.Error(codes.FailedPrecondition, "hawser: "+err.Error())
				}
				if err := cmp.Or(t.Context().Err(), risk.Check(preflight.PromotionRisks(facts, r)...)); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// readStart adds the facts of a start that has not been made.
func (c followCalls) readStart(t *background.Task, a *follow.Admin, start *adminpb.StartFollowingRequest, facts *preflight.Facts) error {
	if facts.Refusal = a.CheckStart(t, c.withDiscard(start)); facts.Refusal != nil && !errors.Is(facts.Refusal, errkind.ErrRefused) && risk.Refused(facts.Refusal) == nil {
		return facts.Refusal
	}
	facts.Settings, facts.Forward = proto.CloneOf(start.Source), start.Forward
	facts.Settings.ClusterId, facts.Settings.RefuseAnonymous = 0, !start.AllowAnonymous
	return nil
}

// readFollowing adds the facts of the source that is followed.
func (c followCalls) readFollowing(t *background.Task, facts *preflight.Facts) error {
	current, err := c.front.Follow.Read(t)
	if err != nil {
		return err
	}
	facts.Status = follow.StatusOf(current.State, current.Revision, c.front.clock.Now())
	switch facts.Status.Phase {
	case adminpb.FollowPhase_FOLLOW_PHASE_NONE, adminpb.FollowPhase_FOLLOW_PHASE_STOPPED, adminpb.FollowPhase_FOLLOW_PHASE_FENCED:
		return errNoSourceToCheck
	}
	facts.Settings, facts.Forward = follow.RecordOf(current.State).Source, facts.Status.Forward
	return nil
}

// readMove is readFollowing for a tenant.
func (c followCalls) readMove(t *background.Task, a *follow.Admin, facts *preflight.Facts) (err error) {
	if facts.Status, err = a.Status(t); err != nil {
		return err
	}
	state := c.front.Moves.State(c.front.tenants().ByName(*c.tenant).GetId())
	if !state.ReadOnly() {
		return status.Error(codes.FailedPrecondition, "hawser: the tenant follows no source; name one with --source")
	}
	facts.Settings, facts.Forward = follow.RecordOf(state).Source, state.Forward
	return nil
}

// cluster describes this side.
func (c followCalls) cluster() preflight.Cluster {
	cfg := &c.cfg
	own := preflight.Cluster{
		OpenURL: c.front.FollowAdmin.OpenURL(), CertificateUsers: cfg.ClientTLS.ClientCertAuth,
		MaxRequestBytes: cfg.MaxRequestBytes, MaxTxnOps: cfg.MaxTxnOps, QuotaBytes: max(cfg.QuotaBackendBytes, 0),
		AuthEnabled:      c.front.Auth.View().Enabled(),
		AutoCompaction:   cfg.AutoCompactionWindow > 0 || cfg.AutoCompactionRevisions > 0,
		ScheduledBackups: c.front.backupPolicy().URL != "", Policy: c.front.Policy.Current(), Revision: c.front.Router.LocalRevision(),
		Rules: c.front.Members.List().Rules(),
	}
	if c.tokens.Portable() {
		own.SampleToken, _ = c.tokens.Assign(sampleUser, 1) // There is none without a private key.
	}
	if own.Tenant = c.tenant != nil; own.Tenant {
		own.Prefix = c.front.tenants().ByName(*c.tenant).GetPrefix()
	}
	return own
}
