package simulation

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

// handoverPause is the longest time between two handovers at the source.
const handoverPause = 3 * time.Second

// startUsers gives the source the world's users, and keeps passing some keys to a new one.
func (s *source) startUsers() {
	w := s.w
	for _, line := range append(w.authority.first, "add-role owners", "grant owners read k2 k3") {
		s.changeAuth(authtext.MustParse(line))
	}
	w.authority.first = nil
	var again func()
	again = func() {
		if s.gone || !w.following.copying() {
			return
		}
		// A change of users fails a promotion. The source's other changes do that often enough.
		if p := follow.RecordOf(w.following.state).Promotion; p == nil || p.EndedUnixMs != 0 {
			s.handOver()
		}
		w.time.after(w.upTo(handoverPause), again)
	}
	w.time.after(0, again)
}

func (s *source) changeAuth(c *placementpb.AuthChange) {
	var err, datedErr error
	s.auth, _, err = s.auth.Apply(c)
	s.dated, _, datedErr = s.dated.Apply(&placementpb.AuthChange{Change: c.Change, At: s.revision})
	s.w.failedIf(errors.Join(err, datedErr))
	s.w.authority.record.request(c, s.revision)(true, s.revision, s.w.moment)
}

// handOver takes the keys with the prefix k2 from their owner, replaces one, and gives them to a new
// user: by a role, or as a new tenant.
func (s *source) handOver() {
	if s.fenced() {
		return
	}
	if t := s.auth.Tenants().ByName("passed"); t != nil {
		s.changeAuth(tenantChange(placementpb.TenantChange_ACTION_BEGIN_REMOVAL, t))
		s.changeAuth(tenantChange(placementpb.TenantChange_ACTION_FINISH_REMOVAL, t))
	}
	if s.handovers > 0 {
		s.changeAuth(authtext.MustParse("delete-user " + ownerName(s.handovers)))
	}
	s.handovers++
	owner := ownerName(s.handovers)
	s.commit([]mvcc.Version{{Key: keyAt(20), Value: []byte("for " + owner)}})
	s.changeAuth(authtext.MustParse("add-user " + owner))
	grant := authtext.MustParse("grant-role " + owner + " owners")
	if s.w.opt.Tenants && s.w.rng.IntN(3) > 0 {
		t := &placementpb.Tenant{Id: s.auth.LastTenant() + 1, Name: "passed", Prefix: []byte("k2"), Created: s.revision, RetentionSeconds: placementpb.MaxRetentionSeconds}
		grant = tenantChange(placementpb.TenantChange_ACTION_CREATE, t, owner)
	}
	s.changeAuth(grant)
}

// checkReaders checks who can read the source's keys of a revision in a copy that has these users.
func (s *source) checkReaders(users *auth.View, revision int64, exempt func(user string) bool) {
	later := s.history[s.from(revision+1):]
	for _, kv := range s.at(revision) {
		replaced := int64(math.MaxInt64)
		if i := slices.IndexFunc(later, func(v mvcc.Version) bool { return slices.Equal(v.Key, kv.Key) }); i >= 0 {
			replaced = later[i].Revision
		}
		if err := s.w.authority.record.checkCopy(users, kv, replaced, exempt); err != nil {
			s.w.failed(fmt.Errorf("in the copy at revision %d, %w", revision, err))
		}
	}
}

// checkServed checks the state that a node of the follower serves. The gRPC handlers reject a user whose
// grant is newer than that.
func (f *following) checkServed(n *simNode) {
	users := n.core.Auth.View()
	if !users.Enabled() {
		return
	}
	revision, _ := n.core.Frontier.Revision()
	if pair := [2]int64{int64(users.Revision()), revision}; !f.served[pair] {
		f.served[pair] = true
		f.source.checkReaders(users, revision, func(user string) bool { return users.GrantedAt(user) > revision })
	}
}

// outrunKeys lets the users of a handover arrive without its keys.
func (f *following) outrunKeys() error {
	s := f.source
	s.withholds, s.patient = true, true
	s.handOver()
	wanted := s.auth.Revision()
	return f.run(followSteps, func() bool {
		n := f.w.sequencer()
		return n != nil && n.core.Auth.View().Revision() >= wanted
	})
}
