package meta

import "github.com/hawser-kv/hawser/proto/placementpb"

// holdsRow holds the Holds. It is absent until the first hold is taken.
const holdsRow byte = 'H'

// holds is the part with the holds on history (R17).
type holds struct{ state *State }

func (h holds) apply(e *entry, cmd *placementpb.MetaCommand) (mine bool, err error) {
	c := cmd.GetHolds()
	if c == nil {
		return false, nil
	}
	h.state.Holds = c
	e.set(rowKey(holdsRow), c)
	return true, nil
}

func (h holds) rows() []rowKind {
	return []rowKind{{holdsRow, 0, func(r *row) error {
		h.state.Holds = &placementpb.Holds{}
		return r.decode(h.state.Holds)
	}}}
}

func (h holds) check() error { return nil }
