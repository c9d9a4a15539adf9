package meta

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// MaxAlarms bounds the alarms: all of them go to every node whenever one changes, and
// members that do not exist may have some, as in etcd.
const MaxAlarms = 1024

// Alarms are those that are raised (etcd/MA1), by kind and member. They are immutable.
type Alarms []*placementpb.Alarm

// NoSpace reports whether NOSPACE is raised for some member.
func (s Alarms) NoSpace() bool {
	return slices.ContainsFunc(s, func(a *placementpb.Alarm) bool { return a.Kind == int32(placementpb.AlarmKind_ALARM_KIND_NOSPACE) })
}

// Change returns the alarms after a change; ok is false if it changes nothing. They may keep a, which must not change any more.
func (s Alarms) Change(a *placementpb.Alarm, disarm bool) (_ Alarms, ok bool) {
	at, found := slices.BinarySearchFunc(s, a, func(x, y *placementpb.Alarm) int {
		return cmp.Or(cmp.Compare(x.GetKind(), y.GetKind()), cmp.Compare(x.GetMemberId(), y.GetMemberId()))
	})
	switch {
	case found != disarm:
		return s, false
	case disarm:
		return slices.Delete(slices.Clone(s), at, at+1), true
	}
	return slices.Insert(slices.Clone(s), at, a), true
}

// List returns the alarms as a message.
func (s Alarms) List() *placementpb.AlarmList { return &placementpb.AlarmList{Alarms: s} }

// Alarms returns those that are raised.
func (s *State) Alarms() Alarms { return s.alarms }

func (s *State) changeAlarm(e *entry, c *placementpb.AlarmChange) error {
	a := c.GetAlarm()
	if a.GetKind() == 0 {
		return e.invalid("an alarm without a kind")
	}
	next, ok := s.alarms.Change(a, c.Disarm)
	if !ok || len(next) > MaxAlarms {
		return e.invalid("alarm %s of member %x, disarm=%t, with %d raised", placementpb.AlarmKind(a.Kind), a.MemberId, c.Disarm, len(s.alarms))
	}
	s.alarms = next
	if key := rowKey(alarmRow, uint64(uint32(a.Kind)), a.MemberId); c.Disarm {
		e.drop(key)
	} else {
		e.set(key, a)
	}
	return nil
}

func (s *State) loadAlarm(m *placementpb.Alarm) error {
	if s.alarms, _ = s.alarms.Change(m, false); m.Kind == 0 || len(s.alarms) > MaxAlarms {
		return fmt.Errorf("alarm %d of member %x, among %d", m.Kind, m.MemberId, len(s.alarms))
	}
	return nil
}
