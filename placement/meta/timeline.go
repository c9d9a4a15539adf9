package meta

import "github.com/hawser-kv/hawser/proto/placementpb"

// timelineRow holds the Timeline, which only releases up to 0.8.0 propose.
const timelineRow byte = 'y'

// timeline is the part with the ages of revisions that may have no marks (R15). Each command replaces them all.
type timeline struct{ state *State }

func (l timeline) apply(e *entry, cmd *placementpb.MetaCommand) (mine bool, err error) {
	c := cmd.GetTimeline()
	if c == nil {
		return false, nil
	}
	l.state.Timeline = c
	e.set(rowKey(timelineRow), c)
	return true, nil
}

func (l timeline) rows() []rowKind {
	return []rowKind{{timelineRow, 0, func(r *row) error {
		l.state.Timeline = &placementpb.Timeline{}
		return r.decode(l.state.Timeline)
	}}}
}

func (timeline) check() error { return nil }
