package recovery

import (
	"errors"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// ErrNotLoaded means that the data is that of a follower in the middle of a load, which has keys
// that its source never had.
var ErrNotLoaded = errors.New("the cluster is a follower, and this data is from the middle of its load: " +
	"follow the source from a new, empty cluster, or restore a backup")

// followState returns the newest follow state that a survivor knows.
func (g *metaGroup) followState() *placementpb.FollowState {
	state := g.state.Follow()
	if g.former && g.recordedFollow.GetVersion() > state.GetVersion() {
		return g.recordedFollow
	}
	return state
}

// checkLoaded rejects a state from an unfinished load.
func (p *Plan) checkLoaded() error {
	state := p.evidence.meta.followState()
	if state.GetIncompleteUntil() != 0 || p.Revision < min(state.PlaceholdersTo(), p.Newest) {
		return ErrNotLoaded
	}
	return nil
}

// followerRisks are about a read-only cluster. The recovered one accepts writes, and so may another.
func (p *Plan) followerRisks() []risk.Risk {
	switch state := p.evidence.meta.followState(); {
	case state.GetMode() == placementpb.FollowMode_FOLLOW_MODE_FENCED:
		return []risk.Risk{risk.New(risk.AllowSecondPrimary, p.options.AllowSecondPrimary,
			"the cluster is fenced, and the recovered one accepts writes, so clients may write to two clusters; "+
				"if a follower was promoted in its place, use that one")}
	case state.ReadOnly():
		return []risk.Risk{risk.New(risk.AllowSecondPrimary, p.options.AllowSecondPrimary,
			"the cluster is a follower, and the recovered one accepts writes and does not follow, so clients may write to two clusters; "+
				"if its source still runs, follow that from a new, empty cluster")}
	}
	return nil
}
