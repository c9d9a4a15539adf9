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

// Alarm names an alarm that is raised (etcd/MA1).
type Alarm struct {
	Kind   placementpb.AlarmKind
	Member uint64
}

// AlarmOf returns the alarm that a message names, nil included.
func AlarmOf(a *placementpb.Alarm) Alarm {
	return Alarm{Kind: placementpb.AlarmKind(a.GetKind()), Member: a.GetMemberId()}
}

func (a Alarm) message() *placementpb.Alarm {
	return &placementpb.Alarm{Kind: int32(a.Kind), MemberId: a.Member}
}

// Alarms are those that are raised, by kind and member. They are immutable.
type Alarms []Alarm

func (s Alarms) find(a Alarm) (at int, found bool) {
	return slices.BinarySearchFunc(s, a, func(x, y Alarm) int {
		return cmp.Or(cmp.Compare(x.Kind, y.Kind), cmp.Compare(x.Member, y.Member))
	})
}

// NoSpace reports whether NOSPACE is raised for some member.
func (s Alarms) NoSpace() bool {
	return slices.ContainsFunc(s, func(a Alarm) bool { return a.Kind == placementpb.AlarmKind_ALARM_KIND_NOSPACE })
}

// Change returns the alarms after a change; ok is false if it changes nothing.
func (s Alarms) Change(a Alarm, disarm bool) (_ Alarms, ok bool) {
	at, found := s.find(a)
	switch {
	case found != disarm:
		return s, false
	case disarm:
		return slices.Delete(slices.Clone(s), at, at+1), true
	}
	return slices.Insert(slices.Clone(s), at, a), true
}

// List returns the alarms as a message.
func (s Alarms) List() *placementpb.AlarmList {
	l := &placementpb.AlarmList{}
	for _, a := range s {
		l.Alarms = append(l.Alarms, a.message())
	}
	return l
}

// Alarms returns those that are raised.
func (s *State) Alarms() Alarms { return s.alarms }

func (s *State) changeAlarm(e *entry, c *placementpb.AlarmChange) error {
	a := AlarmOf(c.GetAlarm())
	if a.Kind == 0 {
		return e.invalid("an alarm without a kind")
	}
	next, ok := s.alarms.Change(a, c.Disarm)
	if !ok || len(next) > MaxAlarms {
		return e.invalid("alarm %s of member %x, disarm=%t, with %d raised", a.Kind, a.Member, c.Disarm, len(s.alarms))
	}
	s.alarms = next
	if key := rowKey(alarmRow, uint64(uint32(a.Kind)), a.Member); c.Disarm {
		e.drop(key)
	} else {
		e.set(key, a.message())
	}
	return nil
}

func (s *State) loadAlarm(m *placementpb.Alarm) error {
	if s.alarms, _ = s.alarms.Change(AlarmOf(m), false); m.Kind == 0 || len(s.alarms) > MaxAlarms {
		return fmt.Errorf("alarm %d of member %x, among %d", m.Kind, m.MemberId, len(s.alarms))
	}
	return nil
}
