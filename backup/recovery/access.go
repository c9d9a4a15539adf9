package recovery

import (
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// accessAudit finds the users who may read a recovered version that is not proven to have been current
// while they had that access (R16). It takes the keys in order.
type accessAudit struct {
	evidence *evidence
	readers  *access.Readers
	// usersThrough is the revision up to which the recovered users are proven to have missed no change.
	usersThrough int64
	// overtaken: a survivor has seen later users.
	overtaken bool
	// kept and proven are the plan's revisions. No piece is complete above copied.
	kept, proven, copied int64
	// complete is the revision up to which the current piece has all changes.
	complete int64
	// exposed is the result. ifDropped joins it if the current piece turns out to drop changes.
	exposed, ifDropped access.ExposureReport
	// unmarked is true if the current piece and the users are from one directory of an earlier release or version 1,
	// and neither is known to lag. Such data can prove nothing, so its users are only assumed to be safe.
	unmarked bool
	assumed  access.ExposureReport
}

func newAccessAudit(p *Plan) *accessAudit {
	g := p.evidence.meta
	users, follow := g.state.Auth(), g.state.Follow()
	a := &accessAudit{evidence: p.evidence, assumed: access.ExposureReport{}, kept: p.Revision, proven: p.Proven, copied: math.MaxInt64, exposed: access.ExposureReport{}}
	grants := users.Grants()
	from, through, overtaken := p.evidence.usersPeriod()
	if overtaken && !users.Enabled() {
		grants = []access.Grant{{}}
	}
	if follow.ReadOnly() && follow.Mode != placementpb.FollowMode_FOLLOW_MODE_FENCED {
		// A follower's users can be ahead of all its keys.
		a.copied = max(p.Newest, g.state.Bound)
		if record := new(adminpb.FollowRecord); proto.Unmarshal(follow.Detail, record) != nil || record.AuthBlind {
			through = min(through, record.AuthAt)
		}
	}
	a.readers, a.usersThrough, a.overtaken = access.NewReaders(grants, from), through, overtaken
	return a
}

// usersPeriod returns a revision by which all changes of the recovered auth state had been made, and one
// up to which no other was. overtaken means that a survivor has seen a later state with authentication on.
func (e *evidence) usersPeriod() (from, through int64, overtaken bool) {
	g := e.meta
	users := g.state.Auth()
	// A change that the meta log lacks follows every revision that the log shows to be assigned.
	from, through = g.state.Bound, g.state.Compacted
	for _, t := range g.txns {
		through = max(through, t.Revision)
	}
	if g.state.Follow().ReadOnly() {
		through = max(through, g.state.Bound)
	} else if last := access.LastGranted(users.Grants()); last <= g.state.Bound { // A restore by a release up to 0.5.0 can leave higher dates.
		through = max(through, last)
	}
	for _, s := range e.survivors {
		m := s.authMark
		seen := func(state *auth.State) bool { return state.Revision() == m.Revision && digestOf(state) == m.Digest }
		switch {
		case seen(users):
			from, through = min(from, m.From), max(through, m.Through)
		case m.Revision < g.authStates[0].Revision(), slices.ContainsFunc(g.authStates, seen):
			through = max(through, m.Through)
		case m.Enabled:
			overtaken = true
		}
	}
	if g.hasQuorum && !g.former && !overtaken {
		through = math.MaxInt64
	}
	return from, through, overtaken
}

// beginPiece precedes the keys of a piece.
func (a *accessAudit) beginPiece(p *piece) {
	a.complete, a.ifDropped = min(p.reach(a.proven, false), a.copied), access.ExposureReport{}
	e, g := a.evidence, a.evidence.meta
	a.unmarked = p.source != nil && p.source.on == g.on && (g.on.authMark == authMark{} || g.on.cut == 0) && !g.former && !a.overtaken &&
		e.unknownTxn == math.MaxInt64 && p.reach(a.proven, true) >= p.behind
}

// visit takes a live key of the current piece.
func (a *accessAudit) visit(v *mvcc.Version) {
	for _, g := range a.readers.Of(v.Key) {
		// The user may have lost the key before this write, or the key may have been deleted before the grant.
		switch unproven := v.Revision > a.usersThrough || g.Since > max(a.complete, v.Revision); {
		case unproven && a.unmarked && g.Undated && a.evidence.meta.state.Auth().Tenants().ByName(g.Tenant).GetCreated() <= a.complete:
			a.assumed[g.User], a.ifDropped[g.User] = g, g
		case unproven:
			a.exposed[g.User] = g
		case g.Since > a.kept:
			a.ifDropped[g.User] = g
		}
	}
}
