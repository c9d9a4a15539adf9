package sequencer

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func describeCommand(c *placementpb.MetaCommand) string {
	switch b := c.Command.(type) {
	case *placementpb.MetaCommand_Bootstrap:
		return fmt.Sprintf("bootstrap %d ranges", len(b.Bootstrap.Ranges))
	case *placementpb.MetaCommand_RaiseBound:
		return fmt.Sprintf("bound %d", b.RaiseBound.Bound)
	case *placementpb.MetaCommand_HandOver:
		return fmt.Sprintf("hand-over at %d", b.HandOver.Last)
	case *placementpb.MetaCommand_Activate:
		return fmt.Sprintf("activate %v", b.Activate.RangeIds)
	case *placementpb.MetaCommand_Deactivate:
		return fmt.Sprintf("deactivate r%d mark=%d", b.Deactivate.RangeId, b.Deactivate.Mark)
	case *placementpb.MetaCommand_Transaction:
		s := fmt.Sprintf("txn %s at %d %s", describeOwner(b.Transaction.Owner), b.Transaction.Revision, describeParts(b.Transaction.Participants))
		if len(b.Transaction.Revokes) > 0 {
			s += " revokes " + describeIDs(b.Transaction.Revokes)
		}
		return s
	case *placementpb.MetaCommand_GrantLeases:
		s := "grant leases"
		for _, l := range b.GrantLeases.Leases {
			s += fmt.Sprintf(" %d:%ds", l.Lease, l.Ttl)
		}
		return s
	case *placementpb.MetaCommand_RecordLeases:
		s := "record leases"
		for _, p := range b.RecordLeases.Pairs {
			s += fmt.Sprintf(" %d:r%d@%d", p.Lease, p.RangeId, p.Epoch)
		}
		return s
	case *placementpb.MetaCommand_CheckpointLeases:
		s := "checkpoint leases"
		for _, l := range b.CheckpointLeases.Leases {
			s += fmt.Sprintf(" %d:%ds", l.Lease, l.Remaining)
		}
		return s
	case *placementpb.MetaCommand_Split:
		return fmt.Sprintf("split %s %s at %d", describeRange(b.Split.Left), describeRange(b.Split.Right), b.Split.Revision)
	case *placementpb.MetaCommand_Reported:
		return fmt.Sprintf("reported r%d index=%d", b.Reported.RangeId, b.Reported.MetaIndex)
	case *placementpb.MetaCommand_Compact:
		return fmt.Sprintf("compact %d", b.Compact.Revision)
	case *placementpb.MetaCommand_Auth:
		return describeAuth(b.Auth)
	case *placementpb.MetaCommand_Alarm:
		if b.Alarm.Disarm {
			return "disarm " + describeAlarm(b.Alarm.Alarm)
		}
		return "raise " + describeAlarm(b.Alarm.Alarm)
	case *placementpb.MetaCommand_RegisterNode:
		return "register " + describeNode(b.RegisterNode)
	}
	return fmt.Sprintf("%T", c.Command)
}

// describeIDs prints leases as 7 8.
func describeIDs(ids []int64) string { return strings.Trim(fmt.Sprint(ids), "[]") }

// describeEffects prints what is written in a range, of several revisions as 9:x 10:y.
func describeEffects(effects []byte, steps []*placementpb.Step) string {
	out := string(effects)
	for i, s := range steps {
		if i > 0 {
			out += ","
		}
		out += fmt.Sprintf("%d:%s", s.Revision, s.Effects)
	}
	return out
}

func describeAuth(c *placementpb.AuthChange) string {
	return strings.TrimPrefix(fmt.Sprintf("%T", c.Change), "*placementpb.AuthChange_")
}

func describeAlarm(a *placementpb.Alarm) string {
	return fmt.Sprintf("%d of %d", a.GetKind(), a.GetMemberId())
}

func describeAlarms(l *placementpb.AlarmList) string {
	var all []string
	for _, a := range l.GetAlarms() {
		all = append(all, describeAlarm(a))
	}
	return "[" + strings.Join(all, ", ") + "]"
}

func describeNode(n *placementpb.Node) string {
	return fmt.Sprintf("%d:%s:%s:%.1s", n.NodeId, n.Name, strings.Join(n.ClientUrls, ","), n.Incarnation)
}

func describeNodes(l *placementpb.NodeList) string {
	var all []string
	for _, n := range l.GetNodes() {
		all = append(all, describeNode(n))
	}
	return "[" + strings.Join(all, " ") + "]"
}

func describeParts(ps []*placementpb.Participant) string {
	var parts []string
	for _, p := range ps {
		parts = append(parts, fmt.Sprintf("r%d=%s", p.RangeId, describeEffects(p.Effects, p.Steps)))
	}
	return strings.Join(parts, " ")
}

func describeOwner(o *placementpb.TxnID) string {
	return fmt.Sprintf("n%d/%d#%d", o.GetNodeId(), o.GetSession(), o.GetNumber())
}

func describeRange(d *rangepb.RangeDescriptor) string {
	return fmt.Sprintf("r%d@%d[%s,%s)", d.RangeId, d.Epoch, d.Start, d.End)
}

func describeDecided(d *placementpb.Decided) string {
	if sp := d.GetSplit(); sp != nil {
		return fmt.Sprintf("split r%d at %d index=%d key=%s %s %s", d.RangeId, d.Revision, d.MetaIndex, sp.Key, describeRange(sp.Left), describeRange(sp.Right))
	}
	return fmt.Sprintf("txn r%d at %d index=%d %s effects=%s", d.RangeId, d.Revision, d.MetaIndex, describeOwner(d.GetTxn().GetOwner()), describeEffects(d.GetTxn().GetEffects(), d.GetTxn().GetSteps()))
}

func reason(r placementpb.RefusalReason) string {
	return strings.TrimPrefix(r.String(), "REFUSAL_REASON_")
}

func describeMessage(m *placementpb.FromSequencer) string {
	switch b := m.Body.(type) {
	case nil:
		if m.Dismissed {
			return "dismissed"
		}
		return "hello"
	case *placementpb.FromSequencer_Cut:
		c := b.Cut
		s := fmt.Sprintf("cut R=%d compacted=%d", c.Revision, c.Compacted)
		if c.First {
			s = "first " + s
		}
		for _, d := range c.Descriptors {
			s += " " + describeRange(d)
		}
		marks := slices.Clone(c.Marks)
		slices.SortFunc(marks, func(a, b *placementpb.Mark) int { return int(a.RangeId) - int(b.RangeId) })
		for _, k := range marks {
			s += fmt.Sprintf(" m(r%d)=%d", k.RangeId, k.Revision)
		}
		if h := c.Auth.GetHeader(); h.GetEnabled() || h.GetRevision() > auth.FirstRevision {
			s += fmt.Sprintf(" auth{enabled=%v revision=%d users=%d}", h.Enabled, h.Revision, len(c.Auth.Users))
		}
		for _, a := range c.AuthChanges {
			s += " " + describeAuth(a)
		}
		if len(c.Alarms.GetAlarms()) > 0 || c.Alarms != nil && !c.First {
			s += " alarms=" + describeAlarms(c.Alarms)
		}
		if len(c.Nodes.GetNodes()) > 0 || c.Nodes != nil && !c.First {
			s += " nodes=" + describeNodes(c.Nodes)
		}
		return s
	case *placementpb.FromSequencer_Registered:
		g := b.Registered
		if g.Refused {
			return fmt.Sprintf("registration of r%d term=%d refused: %s", g.RangeId, g.Term, g.Reason)
		}
		if g.Inactive {
			return fmt.Sprintf("r%d@%d term=%d is inactive, r0=%d", g.RangeId, g.Epoch, g.Term, g.R0)
		}
		s := fmt.Sprintf("registered r%d@%d term=%d r0=%d", g.RangeId, g.Epoch, g.Term, g.R0)
		for _, d := range g.Decided {
			s += " {" + describeDecided(d) + "}"
		}
		return s
	case *placementpb.FromSequencer_Grant:
		g := b.Grant
		if g.Refused {
			return fmt.Sprintf("grant r%d term=%d seq=%d count=%d refused: %s", g.RangeId, g.Term, g.Seq, g.Count, reason(g.Reason))
		}
		text := fmt.Sprintf("grant r%d term=%d seq=%d count=%d first=%d", g.RangeId, g.Term, g.Seq, g.Count, g.First)
		for _, w := range g.Refusals {
			text += fmt.Sprintf(" %d:%s", w.Write, reason(w.Reason))
		}
		return text
	case *placementpb.FromSequencer_Query:
		q := b.Query
		if q.Refused {
			s := fmt.Sprintf("query %d refused: %s", q.Id, reason(q.Reason))
			for _, d := range q.Descriptors {
				s += " " + describeRange(d)
			}
			return s
		}
		s := fmt.Sprintf("query %d R=%d m=%v compacted=%d", q.Id, q.Revision, q.Marks, q.Compacted)
		if len(q.Missing) > 0 {
			s += fmt.Sprintf(" missing leases %v", q.Missing)
		}
		return s
	case *placementpb.FromSequencer_Lease:
		a := b.Lease
		if a.Refused {
			return fmt.Sprintf("lease %d refused: %s", a.Id, reason(a.Reason))
		}
		s := fmt.Sprintf("lease %d granted=%d remaining=%d", a.Id, a.Granted, a.Remaining)
		for _, p := range a.Spans {
			s += fmt.Sprintf(" [%s,%s)", p.Start, p.End)
		}
		if len(a.Closed) > 0 {
			s += " closed " + describeIDs(a.Closed)
		}
		return s
	case *placementpb.FromSequencer_Leases:
		return fmt.Sprintf("leases %d %v", b.Leases.Id, b.Leases.Leases)
	case *placementpb.FromSequencer_LeaseExpired:
		return fmt.Sprintf("lease %s expired", describeIDs(b.LeaseExpired.Leases))
	case *placementpb.FromSequencer_Txn:
		if b.Txn.Refused {
			return fmt.Sprintf("txn %s refused: %s", describeOwner(b.Txn.Owner), reason(b.Txn.Reason))
		}
		return fmt.Sprintf("txn %s decided at %d", describeOwner(b.Txn.Owner), b.Txn.Revision)
	case *placementpb.FromSequencer_Decided:
		return "decided " + describeDecided(b.Decided)
	case *placementpb.FromSequencer_Unlatch:
		return fmt.Sprintf("unlatch r%d %s", b.Unlatch.RangeId, describeOwner(b.Unlatch.Owner))
	case *placementpb.FromSequencer_Deactivated:
		if b.Deactivated.Refused {
			return fmt.Sprintf("deactivation of r%d term=%d refused", b.Deactivated.RangeId, b.Deactivated.Term)
		}
		return fmt.Sprintf("deactivated r%d term=%d", b.Deactivated.RangeId, b.Deactivated.Term)
	case *placementpb.FromSequencer_Wake:
		return fmt.Sprintf("wake r%d", b.Wake.RangeId)
	case *placementpb.FromSequencer_Split:
		if b.Split.Refused {
			return fmt.Sprintf("split %d refused: %s", b.Split.Id, reason(b.Split.Reason))
		}
		return fmt.Sprintf("split %d decided %s %s", b.Split.Id, describeRange(b.Split.Left), describeRange(b.Split.Right))
	case *placementpb.FromSequencer_Compact:
		if b.Compact.Refused {
			return fmt.Sprintf("compact %d refused: %s R=%d", b.Compact.Id, reason(b.Compact.Reason), b.Compact.Revision)
		}
		return fmt.Sprintf("compact %d done R=%d", b.Compact.Id, b.Compact.Revision)
	case *placementpb.FromSequencer_Auth:
		switch a := b.Auth; {
		case a.Refused && a.Reason != 0:
			return fmt.Sprintf("auth %d refused: %s", a.Id, reason(a.Reason))
		case a.Refused:
			return fmt.Sprintf("auth %d refused: %v", a.Id, &placementpb.AuthError{Refusal: a.Refusal})
		case a.AuthRevision != 0:
			return fmt.Sprintf("auth %d R=%d revision=%d enabled=%v", a.Id, a.Revision, a.AuthRevision, a.Enabled)
		default:
			return fmt.Sprintf("auth %d done R=%d", a.Id, a.Revision)
		}
	case *placementpb.FromSequencer_Alarm:
		a := b.Alarm
		if a.Refused {
			return fmt.Sprintf("alarm %d refused: %s", a.Id, reason(a.Reason))
		}
		return fmt.Sprintf("alarm %d changed=%t %s", a.Id, a.Changed, describeAlarms(a.Alarms))
	case *placementpb.FromSequencer_Node:
		switch a := b.Node; {
		case a.Refused:
			return fmt.Sprintf("node %d refused: %s", a.Id, reason(a.Reason))
		case a.Nodes != nil:
			return fmt.Sprintf("node %d %s", a.Id, describeNodes(a.Nodes))
		default:
			return fmt.Sprintf("node %d done", a.Id)
		}
	}
	return fmt.Sprintf("%T", m.Body)
}

func (x *ledger) String() string {
	state := "inactive"
	switch {
	case x.open:
		state = "open " + x.reg.String()
	case x.active:
		state = "closed"
	}
	return fmt.Sprintf("r%d:{%q-%q} epoch=%d last=%d %s", x.id, x.desc.Start, x.desc.End, x.desc.Epoch, x.last, state)
}

func (r registration) String() string {
	return fmt.Sprintf("n%d/%d term=%d", r.node, r.session, r.term)
}
