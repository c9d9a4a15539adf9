package meta

import "github.com/hawser-kv/hawser/proto/placementpb"

// moveRow holds the FollowState of a tenant that follows a source, or has.
const moveRow byte = 'M'

// moves is the part with those states (R19). They come with changes of their tenants, but are not part of the
// auth state, which backups and followers copy.
type moves struct{ state *State }

func (moves) apply(*entry, *placementpb.MetaCommand) (mine bool, err error) { return false, nil }

func (m moves) authChanged(e *entry, c *placementpb.AuthChange) {
	switch tenant, next := m.state.Moves.Apply(c); {
	case next != nil:
		e.set(rowKey(moveRow, tenant), next)
	case tenant != 0:
		e.drop(rowKey(moveRow, tenant))
	}
}

func (m moves) rows() []rowKind {
	return []rowKind{{moveRow, 1, func(r *row) error {
		state := new(placementpb.FollowState)
		if err := r.decode(state); err != nil {
			return err
		}
		if state.Tenant != r.ids[0] {
			return r.corrupt("move of tenant %d", state.Tenant)
		}
		m.state.Moves[state.Tenant] = state
		return nil
	}}}
}

func (moves) check() error { return nil }
