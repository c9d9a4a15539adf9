package guard_test

import (
	"errors"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/leaseid"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/fakeauth"
)

// writersView has no root, and lets every user write.
type writersView struct{ *fakeauth.Tenancy }

func (writersView) Admin(string) error { return guard.ErrPermissionDenied }

func (writersView) Allows(string, uint64, []byte, []byte, bool) error { return nil }

// noLeases is a sequencer that only answers that a lease does not exist.
type noLeases struct{ router.Sequencer }

func (noLeases) QueryLease(_ int64, done func(*placementpb.LeaseAnswer, error)) func() {
	done(&placementpb.LeaseAnswer{Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND}, nil)
	return func() {}
}

func TestRevokeAsksTheSequencerOnlyIfTheIDHidesTheOwner(t *testing.T) {
	asks := mvcc.ErrLeaseNotFound // the answer of a sequencer without leases
	leases := router.New(router.Config{
		Sequencer: noLeases{}, Now: time.Now, NewTimer: time.NewTimer, After: background.System{}.After, Slack: func() time.Duration { return 0 },
	})
	defer leases.Stop()
	withSecret := &placementpb.Tenant{Id: 1, Name: "a", Prefix: []byte("/a/"), LeaseSecret: make([]byte, leaseid.SecretBytes)}
	inBlock := fakeauth.SomeTenant.LeaseBase() + 1
	for _, tc := range []struct {
		tenant *placementpb.Tenant
		user   string
		id     int64
		want   error
	}{
		{nil, "u", 7, nil}, {fakeauth.SomeTenant, "u", 7, nil}, {withSecret, "u", 7, asks}, {fakeauth.SomeTenant, "u", inBlock, guard.ErrPermissionDenied},
		{fakeauth.SomeTenant, "a", 7, asks}, {withSecret, "a", inBlock, nil},
	} {
		state := &fakeauth.States{Current: writersView{&fakeauth.Tenancy{Tenant: tc.tenant, Member: "a"}}}
		c := state.Caller(tc.user)
		if err := fakeauth.NewGuard(state, nil, false).MayRevoke(t.Context(), leases, &c, tc.id); !errors.Is(err, tc.want) {
			t.Errorf("user %s revokes %x beside tenant %v: got %v, want %v", tc.user, tc.id, tc.tenant, err, tc.want)
		}
	}
}
