package meta

import "github.com/hawser-kv/hawser/proto/placementpb"

// floorRow holds a Floor. A cluster that never had a tenant has none.
const floorRow byte = 's'

// formerFloorRow holds the Floor of a removed tenant, by revision and id.
const formerFloorRow byte = 'F'

// floors is the part with the compacted revisions of the tenants and of the keys outside them (R15).
// A floor only rises, and is at most the bound.
type floors struct {
	all   placementpb.Floors
	state *State
}

// Floors returns the floors. The caller must not modify them, and they change with the state.
func (s *State) Floors() placementpb.Floors { return s.floors.all }

func (f *floors) apply(e *entry, cmd *placementpb.MetaCommand) (mine bool, err error) {
	c, s := cmd.GetRaiseFloors(), f.state
	if c == nil {
		return false, nil
	}
	tenants, risen := s.Auth().Tenants(), placementpb.Floors{}
	risen.Set(c.Floors)
	for _, r := range c.Floors {
		if t := tenants.ByID(r.Tenant); t == nil && r.Tenant != 0 || r.Revision <= f.all.Of(t) || r.Revision > s.Bound {
			return true, e.invalid("floor %d of tenant %d: bound %d", r.Revision, r.Tenant, s.Bound)
		}
	}
	if c.Compacted != nil {
		passes := func(t *placementpb.Tenant) bool { return *c.Compacted > max(f.all.Of(t), risen.Of(t)) }
		passed := passes(nil)
		for _, t := range tenants.All() {
			passed = passed || passes(t)
		}
		if passed || *c.Compacted <= s.Compacted {
			return true, e.invalid("compaction at %d: compacted %d, or a floor is lower", *c.Compacted, s.Compacted)
		}
		s.Compacted = *c.Compacted
		e.setHeader(&s.Header)
	}
	f.all.Set(c.Floors)
	for _, r := range c.Floors {
		e.set(rowKey(floorRow, r.Tenant), r)
	}
	return true, nil
}

// authChanged drops the floor of a tenant that is gone, and keeps the one that the change leaves.
func (f *floors) authChanged(e *entry, c *placementpb.AuthChange) {
	if id := f.all.AuthChanged(c); id != 0 {
		e.drop(rowKey(floorRow, id))
	}
	if left := c.GetTenant().GetFloor(); left != nil {
		var dropped *placementpb.Floor
		if f.state.FormerFloors, dropped = f.state.FormerFloors.With(left); dropped != nil {
			e.drop(formerFloorKey(dropped))
		}
		e.set(formerFloorKey(left), left)
	}
}

func formerFloorKey(f *placementpb.Floor) []byte {
	return rowKey(formerFloorRow, uint64(f.Revision), f.Tenant)
}

func (f *floors) rows() []rowKind {
	return []rowKind{{floorRow, 1, func(r *row) error {
		m := &placementpb.Floor{}
		if err := r.decode(m); err != nil {
			return err
		}
		if m.Tenant != r.ids[0] {
			return r.corrupt("floor of tenant %d", m.Tenant)
		}
		f.all[m.Tenant] = m.Revision
		return nil
	}}, {formerFloorRow, 2, func(r *row) error {
		m := &placementpb.Floor{}
		if err := r.decode(m); err != nil {
			return err
		}
		if uint64(m.Revision) != r.ids[0] || m.Tenant != r.ids[1] || len(m.Prefix) == 0 {
			return r.corrupt("floor %d of removed tenant %d", m.Revision, m.Tenant)
		}
		f.state.FormerFloors = append(f.state.FormerFloors, m)
		return nil
	}}}
}

func (f *floors) check() error {
	for _, r := range f.all.List() {
		if r.Revision > f.state.Bound {
			return corruptState("floor %d of tenant %d: bound %d", r.Revision, r.Tenant, f.state.Bound)
		}
	}
	return nil
}
