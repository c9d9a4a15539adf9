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
	*core
	replicated[meta.Alarms]
	// noSpace: NOSPACE is among the committed ones, for whatever member.
	noSpace bool
}

func (a *alarms) fill(cut *placementpb.Cut, after uint64) {
	if a.belongsIn(cut, after) {
		cut.Alarms = a.committed.List()
	}
}

// asked raises or disarms an alarm, or says which are raised (etcd/MA1). What needs no
// change is answered in order with what is under way (I6), by an S that still leads.
func (a *alarms) asked(n *node, r *placementpb.AlarmRequest) {
	disarm := r.Action == placementpb.AlarmAction_ALARM_ACTION_DISARM
	result := &placementpb.AlarmResult{Id: r.Id}
	answer := &placementpb.FromSequencer_Alarm{Alarm: result}
	next, changes := a.proposed, false
	if disarm || r.Action == placementpb.AlarmAction_ALARM_ACTION_RAISE {
		next, changes = a.proposed.Change(r.Alarm, disarm)
		switch {
		case r.Alarm.GetKind() == 0:
			result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_INVALID
		case len(next) > meta.MaxAlarms:
			result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_BUSY
		}
	}
	if result.Refused || !changes {
		if !result.Refused {
			result.Alarms = a.proposed.List()
		}
		a.speech.answer(n, answer, a.barrier)
		return
	}
	by := askerOf(n, r.Id)
	a.propose(&placementpb.AlarmChange{Alarm: r.Alarm, Disarm: disarm}, next, func() {
		result.Changed, result.Alarms = true, next.List()
		a.speech.acknowledge(by, answer)
	})
}

// disarmMember proposes to disarm all alarms of a member.
func (a *alarms) disarmMember(member uint64) {
	for _, alarm := range a.proposed {
		if alarm.MemberId == member {
			next, _ := a.proposed.Change(alarm, true)
			a.propose(&placementpb.AlarmChange{Alarm: alarm, Disarm: true}, next, func() {})
		}
	}
}

// propose proposes the change that leads to next, and calls done when that is published.
func (a *alarms) propose(c *placementpb.AlarmChange, next meta.Alarms, done func()) {
	a.proposed = next
	a.barrier = a.proposals.propose(&placementpb.MetaCommand_Alarm{Alarm: c}, func() {
		a.commit(next, &a.changes)
		a.noSpace = next.NoSpace()
	}, done)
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
