package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// alarms are those that are raised, as proposed and as committed (R9).
//
// Changes are judged by the proposed ones. Writes are judged by the committed ones, of
// which nodes are told: a write that is granted before a change is committed comes
// before it, and no refusal rests on what may never be committed (I6).
type alarms struct {
	states
	drafter *drafter
	speech  *speech

	// barrier is the number of the newest proposal that changes them.
	barrier uint64
}

// noSpace reports whether NOSPACE is committed, for whatever member.
func (a *alarms) noSpace() bool { return a.committed.Alarms().NoSpace() }

// asked raises or disarms an alarm, or says which are raised (etcd/MA1). What needs no
// change is answered in order with what is under way (I6), by an S that still leads.
func (a *alarms) asked(n *node, r *placementpb.AlarmRequest) {
	disarm := r.Action == placementpb.AlarmAction_ALARM_ACTION_DISARM
	result := &placementpb.AlarmResult{Id: r.Id}
	answer := &placementpb.FromSequencer_Alarm{Alarm: result}
	switch next, changes := a.proposed.Alarms().Change(r.Alarm, disarm); {
	case !disarm && r.Action != placementpb.AlarmAction_ALARM_ACTION_RAISE, !changes && r.Alarm.GetKind() != 0:
		result.Alarms = a.proposed.Alarms().List()
	case r.Alarm.GetKind() == 0:
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_INVALID
	case len(next) > meta.MaxAlarms:
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_BUSY
	default:
		by := askerOf(n, r.Id)
		a.barrier = a.drafter.change(&placementpb.MetaCommand_Alarm{Alarm: &placementpb.AlarmChange{Alarm: r.Alarm, Disarm: disarm}}, func() {
			result.Changed, result.Alarms = true, next.List()
			a.speech.acknowledge(by, answer)
		})
		return
	}
	a.speech.answer(n, answer, a.barrier)
}

// disarmMember proposes to disarm all alarms of a member.
func (a *alarms) disarmMember(member uint64) {
	for _, alarm := range a.proposed.Alarms() {
		if alarm.MemberId == member {
			a.barrier = a.drafter.change(&placementpb.MetaCommand_Alarm{Alarm: &placementpb.AlarmChange{Alarm: alarm, Disarm: true}})
		}
	}
}

// withoutRoom refuses the writes of a request that put something.
func withoutRoom(g *placementpb.GrantRequest) (refused []*placementpb.WriteRefusal) {
	for write := range g.Count {
		if _, frees := slices.BinarySearch(g.Frees, write); !frees {
			refused = append(refused, &placementpb.WriteRefusal{Write: write, Reason: placementpb.RefusalReason_REFUSAL_REASON_NO_SPACE})
		}
	}
	return refused
}
