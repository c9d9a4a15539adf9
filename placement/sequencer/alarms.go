package sequencer

import (
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// alarms are those that are raised, as proposed and as committed (R9).
//
// Changes are judged by the proposed ones. Writes are judged by the committed ones, of
// which nodes are told: a write that is granted before a change is committed comes
// before it, and no refusal rests on what may never be committed (I6).
type alarms struct {
	proposed, committed meta.Alarms
	// noSpace: NOSPACE is among the committed ones, for whatever member.
	noSpace bool
	// barrier is the number of the newest proposal that changes them.
	barrier uint64
	// changed numbers the newest committed change among all changes: a node whose
	// newest cut is older lacks it.
	changed uint64
}

func newAlarms(raised meta.Alarms) (a alarms) {
	a.proposed = raised
	a.commit(raised)
	return a
}

func (a *alarms) commit(raised meta.Alarms) {
	a.committed = raised
	a.noSpace = raised.HasKind(placementpb.AlarmKind_ALARM_KIND_NOSPACE)
}

// fill puts the alarms into the cut if they changed after the number.
func (a *alarms) fill(cut *placementpb.Cut, after uint64) {
	if a.changed > after {
		cut.Alarms = a.committed.List()
	}
}

// asked raises or disarms an alarm, or says which are raised (etcd/MA1). What needs no
// change is answered in order with what is under way (I6), by an S that still leads.
func (a *alarms) asked(n *node, r *placementpb.AlarmRequest, proposals *proposals, speech *speech) {
	alarm := meta.AlarmOf(r.Alarm)
	disarm := r.Action == placementpb.AlarmAction_ALARM_ACTION_DISARM
	result := &placementpb.AlarmResult{Id: r.Id}
	next, changes := a.proposed, false
	if disarm || r.Action == placementpb.AlarmAction_ALARM_ACTION_RAISE {
		next, changes = a.proposed.Change(alarm, disarm)
		switch {
		case alarm.Kind == 0:
			result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_INVALID
		case len(next) > meta.MaxAlarms:
			result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_BUSY
		}
	}
	if result.Refused || !changes {
		if !result.Refused {
			result.Alarms = a.proposed.List()
		}
		speech.alarmResult(n, result, speech.rounds.needed(), a.barrier)
		return
	}
	a.proposed = next
	a.barrier = proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_Alarm{
		Alarm: &placementpb.AlarmChange{Alarm: r.Alarm, Disarm: disarm}}},
		proposal{node: n, session: n.session, request: r.Id})
}

// disarmMember proposes to disarm all alarms of a member.
func (a *alarms) disarmMember(member uint64, proposals *proposals) {
	for _, alarm := range a.proposed.List().Alarms {
		if alarm.MemberId == member {
			a.proposed, _ = a.proposed.Change(meta.AlarmOf(alarm), true)
			a.barrier = proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_Alarm{
				Alarm: &placementpb.AlarmChange{Alarm: alarm, Disarm: true}}}, proposal{})
		}
	}
}

// applied tells all nodes of a change that is committed, and then who asked.
func (a *alarms) applied(p *proposal, c *placementpb.AlarmChange, changes *changes, speech *speech) {
	next, _ := a.committed.Change(meta.AlarmOf(c.Alarm), c.Disarm)
	a.commit(next)
	changes.elsewhere()
	a.changed = changes.newest
	changes.now = true
	if p.node == nil {
		return // nobody asked: see disarmMember
	}
	m := speech.to(p.node)
	m.Session = p.session
	m.Body = &placementpb.FromSequencer_Alarm{Alarm: &placementpb.AlarmResult{Id: p.request, Changed: true, Alarms: a.committed.List()}}
	// Behind that cut, which the next flushCuts sends.
	speech.replyInOrder(p.node, m, speech.rounds.needed())
}

// alarmResult answers a request that needs no entry.
func (p *speech) alarmResult(n *node, r *placementpb.AlarmResult, round, barrier uint64) {
	m := p.to(n)
	m.Body = &placementpb.FromSequencer_Alarm{Alarm: r}
	p.reply(n, m, round, barrier)
}

// withoutRoom refuses the writes of a request that put something.
func withoutRoom(g *placementpb.GrantRequest) (refused []*placementpb.WriteRefusal) {
	frees := g.Frees
	for write := range g.Count {
		if len(frees) > 0 && frees[0] == write {
			for len(frees) > 0 && frees[0] == write {
				frees = frees[1:]
			}
			continue
		}
		refused = append(refused, &placementpb.WriteRefusal{Write: write, Reason: placementpb.RefusalReason_REFUSAL_REASON_NO_SPACE})
	}
	return refused
}
