package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/router"
)

// session makes root's calls to one server, as waits of a task. It is what the admin service needs for an import.
type session struct {
	t     *background.Task
	n     *simNode
	front *node.Frontend
	// These are nil. They stand for the methods that an import does not call.
	admin.Router
	admin.Tenants
}

// errRevoked ends a step after each revoke. The service would decide that by the real clock.
var errRevoked = errors.New("simulation: one lease is revoked")

func asAuthChange(c *placementpb.TenantChange) *placementpb.AuthChange {
	return &placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: c}}
}

func (s session) tenant() *placementpb.Tenant { return s.front.Auth.View().Tenants().ByName(guestName) }

// step takes a step of the guest's import.
func (s session) step(r *adminpb.StepImportRequest) error {
	r.Name = guestName
	for service := admin.New(admin.Config{Access: s, Router: s, Tenants: s}); ; {
		if _, err := service.StepImport(s.t.Context(), r); !errors.Is(err, errRevoked) {
			return err
		}
	}
}

// askSequencer turns a rejection with a reason into an error.
func askSequencer[T interface {
	GetReason() placementpb.RefusalReason
}](s session, send func(done func(T, error)) (withdraw func())) (T, error) {
	answer, err := background.Await(s.t, guestTimeout, send)
	switch reason := answer.GetReason(); reason {
	case 0:
		return answer, err
	case placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT:
		return answer, router.ErrStalePermit
	default:
		return answer, fmt.Errorf("the sequencer rejects a request: %v", reason)
	}
}

func (s session) run(req *mvcc.Request) (*mvcc.Result, error) {
	return background.Await(s.t, guestTimeout, func(done func(*mvcc.Result, error)) func() { return s.front.Router.Start(req, s.t.Group().Exec, done) })
}

// changeAs returns a *placementpb.AuthError if the change breaks a rule.
func (s session) changeAs(user string, c *placementpb.TenantChange) error {
	res, err := askSequencer(s, func(done func(*placementpb.AuthResult, error)) func() {
		return s.front.Client.ChangeAuth(user, asAuthChange(c), done)
	})
	if res.GetRefusal() != 0 {
		return &placementpb.AuthError{Refusal: res.Refusal, Message: res.Message}
	}
	return err
}

// mustReject fails the run if a change is accepted. It returns nil once the sequencer has judged it.
func (s session) mustReject(user string, c *placementpb.TenantChange, what string) error {
	err := s.changeAs(user, c)
	if err == nil {
		s.n.w.failed(errors.New("the sequencer accepts " + what))
	} else if errors.As(err, new(*placementpb.AuthError)) {
		return nil
	}
	return err
}

func (s session) revision() (int64, error) { return s.Confirm(s.t.Context(), placementpb.Unchecked) }

func (session) CheckRoot(context.Context) error { return nil }

func (session) IsOperator(context.Context) bool { return false }

func (session) SpareConnection(context.Context, string) {}

func (session) Status(err error) error { return err }

func (s session) AsRoot(_ context.Context, do func(permit uint64) error) error {
	for {
		if err := do(s.front.Auth.View().Permit()); !errors.Is(err, router.ErrStalePermit) || !s.t.Sleep(staleRetry) {
			return err
		}
	}
}

func (s session) Confirm(_ context.Context, permit uint64) (int64, error) {
	a, err := askSequencer(s, func(done func(*placementpb.QueryAnswer, error)) func() {
		s.front.Client.Query(permit, nil, done)
		return nil
	})
	return a.GetRevision(), err
}

func (s session) Do(_ context.Context, req *mvcc.Request) (*mvcc.Result, error) { return s.run(req) }

func (s session) Current() (*placementpb.TenantSet, uint64) {
	view := s.front.Auth.View()
	return view.Tenants(), view.Permit()
}

func (s session) Change(_ context.Context, c *placementpb.TenantChange) error {
	return s.changeAs("root", c)
}

func (s session) Listed(context.Context) (*placementpb.LeaseListed, error) {
	return askSequencer(s, s.front.Client.ListLeases)
}

func (s session) Revoke(_ context.Context, permit uint64, lease int64) error {
	return cmp.Or(background.AwaitErr(s.t, guestTimeout, func(done func(error)) func() {
		return s.front.Router.StartRevoke(permit, lease, s.t.Group().Exec, done)
	}), errRevoked)
}
