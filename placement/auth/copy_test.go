package auth_test

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

func TestMissedChangesEndOnlyTheirUsersTokensWhileTenantsExist(t *testing.T) {
	s, c := auth.New(), auth.NewCopy()
	apply := func(change *placementpb.AuthChange) {
		var err error
		change.Personal = true
		if s, _, err = s.Apply(change); err != nil {
			t.Fatal(err)
		}
	}
	run := func(lines ...string) {
		for _, line := range lines {
			apply(authtext.MustParse(line))
		}
	}
	step := func(id uint64, action placementpb.TenantChange_Action) {
		tenant := &placementpb.Tenant{Id: id, Name: "t", Prefix: []byte("t"), Created: 1, RetentionSeconds: 1}
		apply(&placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: &placementpb.TenantChange{Action: action, Tenant: tenant, NextAttempt: 1}}})
	}
	const everybody = ""
	resubscribe := func(want ...string) {
		t.Helper()
		var ended []string
		c.Ended = func(user string, _ bool) { ended = append(ended, user) }
		if err := c.Cut(&placementpb.Cut{First: true, Auth: s.Snapshot()}); err != nil || !slices.Equal(ended, want) {
			t.Errorf("the tokens of %q have ended, want %q: %v", ended, want, err)
		}
	}
	run("add-user root", "grant-role root root", "add-user again p000", "add-user gone p000", "enable")
	step(1, placementpb.TenantChange_ACTION_CREATE)
	resubscribe(everybody)
	step(1, placementpb.TenantChange_ACTION_BEGIN_IMPORT)
	resubscribe()
	run("delete-user gone", "delete-user again", "add-user again p000")
	resubscribe("again", "gone")
	step(1, placementpb.TenantChange_ACTION_BEGIN_REMOVAL)
	step(1, placementpb.TenantChange_ACTION_FINISH_REMOVAL)
	run("disable", "enable")
	step(2, placementpb.TenantChange_ACTION_CREATE)
	resubscribe(everybody)
}
