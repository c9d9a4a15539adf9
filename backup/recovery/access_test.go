package recovery

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A lone survivor without marks of its own has a user whose tenant has a later key.
func TestUsersOfAnEarlierReleaseAreAssumedSafeOnlyWithoutEvidence(t *testing.T) {
	const restored = 10
	for name, c := range map[string]struct {
		mark             authMark
		since            int64
		exposed, assumed []string
	}{
		"no evidence":                  {assumed: []string{"u"}},
		"a mark shows later users":     {mark: authMark{Revision: 12, Enabled: true, From: restored, Through: restored + 1}, exposed: []string{"u"}},
		"another's date is impossible": {since: 1 << 40, assumed: []string{"u"}},
	} {
		users, err := auth.FromSnapshot(&placementpb.AuthSnapshot{
			Header:  &placementpb.AuthHeader{Enabled: true, Revision: 9, LastTenant: 2},
			Tenants: []*placementpb.Tenant{{Id: 1, Name: "t", Prefix: []byte("p"), Created: 2, RetentionSeconds: 3600}, {Id: 2, Name: "other", Prefix: []byte("q"), Created: 2, RetentionSeconds: 3600}},
			Users: []*placementpb.AuthUser{
				{Id: 2, Name: "root", Roles: []*placementpb.AuthHeldRole{{Name: "root"}}}, {Id: 3, Name: "u", Tenant: 1}, {Id: 4, Name: "v", Tenant: 2, Since: c.since},
			},
		})
		check(t, err)
		cluster := meta.NewBootstrap(7, nil, nil)
		s := survivorWith(t, 1, cluster, &meta.Restored{Revision: max(restored, c.since), Auth: users}, cluster.Ranges[0])
		s.authMark, s.replicas[0].stages[0].resolved = c.mark, restored+1
		e, err := gather([]*survivor{s}, t.Errorf)
		check(t, err)
		e.meta.state.Bound, e.pieces[0].behind = restored, restored // Only releases up to 0.5.0 restore dates above these.
		a := newAccessAudit(&Plan{Revision: restored + 1, Proven: restored + 1, evidence: e})
		a.beginPiece(e.pieces[0])
		v := &mvcc.Version{Key: []byte("p/later")}
		v.Revision = restored + 1
		a.visit(v)
		if !slices.Equal(a.exposed.Users(), c.exposed) || !slices.Equal(a.assumed.Users(), c.assumed) {
			t.Errorf("%s: exposed %q, assumed %q", name, a.exposed.Users(), a.assumed.Users())
		}
	}
}
