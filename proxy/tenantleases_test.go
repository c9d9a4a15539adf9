package proxy

import (
	"errors"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/wire"
	"github.com/hawser-kv/hawser/proxy/router"
)

// writersView has no root, and lets every user write.
type writersView struct{ *tenancyView }

func (writersView) Admin(string) error { return errPermissionDenied }

func (writersView) Allows(string, uint64, []byte, []byte, bool) error { return nil }

func TestRevokeAsksTheSequencerOnlyIfTheIDHidesTheOwner(t *testing.T) {
	asks := mvcc.ErrLeaseNotFound // the answer of a sequencer without leases
	leases := newBackend(t, router.Config{}).router
	withSecret := &placementpb.Tenant{Id: 1, Name: "a", Prefix: []byte("/a/"), LeaseSecret: make([]byte, wire.LeaseSecretBytes)}
	inBlock := someTenant.LeaseBase() + 1
	for _, tc := range []struct {
		tenant *placementpb.Tenant
		user   string
		id     int64
		want   error
	}{
		{nil, "u", 7, nil}, {someTenant, "u", 7, nil}, {withSecret, "u", 7, asks}, {someTenant, "u", inBlock, errPermissionDenied},
		{someTenant, "a", 7, asks}, {withSecret, "a", inBlock, nil},
	} {
		state := &states{view: writersView{&tenancyView{tenant: tc.tenant, member: "a"}}}
		c := state.caller(tc.user)
		if err := (&Guard{auth: state}).mayRevoke(t.Context(), leases, &c, tc.id); !errors.Is(err, tc.want) {
			t.Errorf("user %s revokes %x beside tenant %v: got %v, want %v", tc.user, tc.id, tc.tenant, err, tc.want)
		}
	}
}
