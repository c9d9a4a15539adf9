package meta

import (
	"fmt"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Floors returns the compacted revisions of the tenants and of the keys outside them (R15). A floor only rises,
// and is at most the bound. The caller must not modify them, and they change with the state.
func (s *State) Floors() placementpb.Floors { return s.floors }

func (s *State) raiseFloors(e *entry, c *placementpb.RaiseFloors) error {
	tenants, risen := s.Auth().Tenants(), placementpb.Floors{}
	risen.Set(c.Floors)
	for _, r := range c.Floors {
		if t := tenants.ByID(r.Tenant); t == nil && r.Tenant != 0 || r.Revision <= s.floors.Of(t) || r.Revision > s.Bound {
			return e.invalid("floor %d of tenant %d: bound %d", r.Revision, r.Tenant, s.Bound)
		}
	}
	if c.Compacted != nil {
		passes := func(t *placementpb.Tenant) bool { return *c.Compacted > max(s.floors.Of(t), risen.Of(t)) }
		passed := passes(nil)
		for _, t := range tenants.All() {
			passed = passed || passes(t)
		}
		if passed || *c.Compacted <= s.Compacted {
			return e.invalid("compaction at %d: compacted %d, or a floor is lower", *c.Compacted, s.Compacted)
		}
		s.Compacted = *c.Compacted
		e.setHeader(&s.Header)
	}
	s.floors.Set(c.Floors)
	for _, r := range c.Floors {
		e.set(rowKey(floorRow, r.Tenant), r)
	}
	return nil
}

// dropFloor drops the floor of a tenant that is gone, and keeps the one that the change leaves.
func (s *State) dropFloor(e *entry, c *placementpb.AuthChange) {
	if id := s.floors.AuthChanged(c); id != 0 {
		e.drop(rowKey(floorRow, id))
	}
	if left := c.GetTenant().GetFloor(); left != nil {
		var dropped *placementpb.Floor
		if s.FormerFloors, dropped = s.FormerFloors.With(left); dropped != nil {
			e.drop(formerFloorKey(dropped))
		}
		e.set(formerFloorKey(left), left)
	}
}

func formerFloorKey(f *placementpb.Floor) []byte {
	return rowKey(formerFloorRow, uint64(f.Revision), f.Tenant)
}

func (s *State) loadFormerFloor(m *placementpb.Floor) error {
	if len(m.Prefix) == 0 {
		return fmt.Errorf("floor %d of removed tenant %d", m.Revision, m.Tenant)
	}
	s.FormerFloors = append(s.FormerFloors, m)
	return nil
}

func (s *State) checkFloors() error {
	for _, r := range s.floors.List() {
		if r.Revision > s.Bound {
			return corruptState("floor %d of tenant %d: bound %d", r.Revision, r.Tenant, s.Bound)
		}
	}
	return nil
}
