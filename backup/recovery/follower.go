package recovery

import (
	"errors"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// ErrNotLoaded means that the data is that of a follower in the middle of a load, which has keys
// that its source never had.
var ErrNotLoaded = errors.New("the cluster is a follower, and this data is from the middle of its load: " +
	"follow the source from a new, empty cluster, or restore a backup")

// checkFollower rejects an unfinished load, and warns that the new cluster accepts writes.
func (p *Plan) checkFollower(warn func(string, ...any)) error {
	g := p.evidence.meta
	state := g.state.Follow()
	if g.former && g.recordedFollow.GetVersion() > state.GetVersion() {
		state = g.recordedFollow
	}
	switch {
	case state.GetIncompleteUntil() != 0, p.Revision < min(state.GetLoadedTo(), p.Newest):
		return ErrNotLoaded
	case state.GetMode() == placementpb.FollowMode_FOLLOW_MODE_FENCED:
		warn("the cluster is fenced, and the recovered one accepts writes: make sure that no follower was promoted in its place")
	case state.ReadOnly():
		warn("the cluster is a follower, and the recovered one accepts writes and does not follow: make sure that its source stays down")
	}
	return nil
}
