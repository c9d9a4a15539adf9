package meta

import (
	"cmp"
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

// Has reports that the alarm is raised.
func (s Alarms) Has(a Alarm) bool {
	_, found := s.find(a)
	return found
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

// alarms is the part with the alarms (R9).
type alarms struct{ raised Alarms }

// Alarms returns those that are raised.
func (s *State) Alarms() Alarms { return s.alarms.raised }

func (s *alarms) apply(e *entry, cmd *placementpb.MetaCommand) (mine bool, err error) {
	c, ok := cmd.Command.(*placementpb.MetaCommand_Alarm)
	if !ok {
		return false, nil
	}
	a := AlarmOf(c.Alarm.GetAlarm())
	if a.Kind == 0 {
		return true, e.invalid("an alarm without a kind")
	}
	next, ok := s.raised.Change(a, c.Alarm.Disarm)
	if !ok || len(next) > MaxAlarms {
		return true, e.invalid("alarm %s of member %x, disarm=%t, with %d raised", a.Kind, a.Member, c.Alarm.Disarm, len(s.raised))
	}
	s.raised = next
	if c.Alarm.Disarm {
		e.drop(a.row())
	} else {
		e.set(a.row(), a.message())
	}
	return true, nil
}

func (a Alarm) row() []byte { return rowKey(alarmRow, uint64(uint32(a.Kind)), a.Member) }

func (s *alarms) rows() []rowKind {
	return []rowKind{{alarmRow, 2, func(r *row) error {
		m := &placementpb.Alarm{}
		if err := r.decode(m); err != nil {
			return err
		}
		a := AlarmOf(m)
		if uint64(uint32(a.Kind)) != r.ids[0] || a.Member != r.ids[1] || a.Kind == 0 {
			return r.corrupt("alarm %d of member %x", m.Kind, m.MemberId)
		}
		if next, ok := s.raised.Change(a, false); ok { // rows of another key are other alarms
			s.raised = next
		}
		return nil
	}}}
}

func (s *alarms) check() error {
	if len(s.raised) > MaxAlarms {
		return corruptState("%d alarms", len(s.raised))
	}
	return nil
}
