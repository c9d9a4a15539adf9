package inspect

import (
	"cmp"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// clusterState is what the cuts have said so far. The next cut is compared with it.
type clusterState struct {
	// ranges is nil until the first cut.
	ranges  map[uint64]*rangepb.RangeDescriptor
	members *placementpb.NodeList
	alarms  []*placementpb.Alarm
	policy  *placementpb.Policy
	version uint32
	// moving has the names of the tenants that follow a source, by id.
	moving map[uint64]string
	// departures has those of the tenants that have one, by id.
	departures map[uint64]*placementpb.TenantDeparture
	// drained says of each draining member whether it has no replica left.
	drained map[uint64]bool
}

// note logs an event.
type note func(kind string, node uint64, format string, args ...any)

func (l *EventLog) cutsAreLateLocked() bool {
	return !l.recent(l.mu.inTouch) && !l.recent(l.mu.subscribed)
}

// noteLocked returns the way to log what a cut has changed. The first cut since the start changes nothing.
func (l *EventLog) noteLocked() note {
	late, first := l.cutsAreLateLocked(), l.mu.known.ranges == nil
	return func(kind string, node uint64, format string, args ...any) {
		if !first {
			l.addLocked(l.event(kind, node, late, format, args...))
		}
	}
}

// Cut takes the next cut of the sequencer. One that only moves revisions on takes no lock.
func (l *EventLog) Cut(cut *placementpb.Cut) {
	if !cut.First && len(cut.Descriptors) == 0 && len(cut.Removed) == 0 &&
		cut.Nodes == nil && cut.Alarms == nil && cut.Policy == nil && cut.ClusterVersion == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	known, note := &l.mu.known, l.noteLocked()
	if cut.Nodes != nil {
		noteMembers(note, known.members, cut.Nodes)
		noteSettings(note, settingsOf(known.members, l.cfg.Replicas), settingsOf(cut.Nodes, l.cfg.Replicas))
		known.members = cut.Nodes
	}
	if cut.Alarms != nil || cut.First {
		known.noteAlarms(note, cut.Alarms.GetAlarms())
	}
	if cut.Policy != nil || cut.First {
		noteSettings(note, boundsNotIn(known.policy, cut.Policy), boundsNotIn(cut.Policy, known.policy))
		known.policy = cut.Policy
	}
	if v := cut.ClusterVersion.GetVersion(); v > known.version {
		note(upgrade, 0, "The cluster version rose to %d.", v)
		known.version = v
	}
	// A member that was away would find any number of changed ranges, and know the time of none.
	if cut.First && l.cutsAreLateLocked() {
		note = func(string, uint64, string, ...any) {}
	}
	known.noteRanges(note, cut)
	known.noteDrains(note)
	if cut.First {
		l.mu.subscribed = l.cfg.Now()
	}
}

// TenantMove takes a tenant's state in a cut, before Cut gets that. open says that it follows a source.
func (l *EventLog) TenantMove(id uint64, name string, open bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	moving := l.mu.known.moving
	switch known, was := moving[id]; {
	case open && !was:
		l.noteLocked()(tenantMove, 0, "A move into tenant %s began.", name)
		moving[id] = name
	case was && !open:
		l.noteLocked()(tenantMove, 0, "The move into tenant %s ended.", known)
		delete(moving, id)
	}
}

// Tenants takes all tenants after a cut that may have changed them, before Cut gets that. It logs the steps of their moves out.
func (l *EventLog) Tenants(all []*placementpb.Tenant) {
	l.mu.Lock()
	defer l.mu.Unlock()
	note, departures := l.noteLocked(), map[uint64]*placementpb.TenantDeparture{}
	for _, t := range all {
		before, after := l.mu.known.departures[t.Id], t.Departure
		switch {
		case t.Removing: // That ends its consent and its fence.
		case after.GetFenced() && !before.GetFenced():
			note(tenantMove, 0, "Tenant %s was fenced for its move out.", t.Name)
		case before.GetFenced() && !after.GetFenced():
			note(tenantMove, 0, "The fence of tenant %s was lifted.", t.Name)
		case after.GetAllowed() && !before.GetAllowed():
			note(tenantMove, 0, "Tenant %s may now move out.", t.Name)
		case before.GetAllowed() && !after.GetAllowed():
			note(tenantMove, 0, "Tenant %s may no longer move out.", t.Name)
		}
		if after != nil {
			departures[t.Id] = after
		}
	}
	l.mu.known.departures = departures
}

func noteMembers(note note, before, after *placementpb.NodeList) {
	if len(before.GetNodes()) == 0 { // A cluster of one has no list until that member has registered.
		return
	}
	for _, m := range after.Nodes {
		old, name := before.Get(m.NodeId), nameOf(after, m.NodeId)
		switch {
		case old == nil:
			note(membership, m.NodeId, "Member %s was added.", name)
		case old.Role.IsLearner() && !m.Role.IsLearner() && !m.Role.Leaving():
			note(membership, m.NodeId, "Member %s was promoted.", name)
		case m.Draining && !old.Draining:
			note(membership, m.NodeId, "Member %s began to drain.", name)
		case old.Draining && !m.Draining:
			note(membership, m.NodeId, "Member %s takes replicas again.", name)
		}
		if labels := labelsText(m.AllLabels()); old.GetVersion() != "" && labels != labelsText(old.AllLabels()) {
			note(membership, m.NodeId, "The labels of member %s are now %s.", name, labels)
		}
		if old.GetVersion() != "" && old.Version != m.Version {
			note(upgrade, m.NodeId, "%s now runs release %s.", name, m.Version)
		}
	}
	for _, m := range before.Nodes {
		if after.Get(m.NodeId) == nil {
			note(membership, m.NodeId, "Member %s was removed.", nameOf(before, m.NodeId))
		}
	}
}

func (s *clusterState) noteAlarms(note note, raised []*placementpb.Alarm) {
	noteMissing := func(alarms, from []*placementpb.Alarm, verb string) {
		for _, a := range alarms {
			if !slices.ContainsFunc(from, func(b *placementpb.Alarm) bool { return a.Kind == b.Kind && a.MemberId == b.MemberId }) {
				note(alarm, a.MemberId, "The alarm %s of %s was %s.", pb.AlarmType(a.Kind), nameOf(s.members, a.MemberId), verb)
			}
		}
	}
	noteMissing(raised, s.alarms, "raised")
	noteMissing(s.alarms, raised, "cleared")
	s.alarms = raised
}

// noteRanges logs splits, merges and finished changes of replicas. One cut may stand for several
// steps, so no message depends on the steps in between.
func (s *clusterState) noteRanges(note note, cut *placementpb.Cut) {
	before, removed := s.ranges, cut.Removed
	if cut.First || s.ranges == nil {
		s.ranges = make(map[uint64]*rangepb.RangeDescriptor, len(cut.Descriptors))
	}
	for _, d := range cut.Descriptors {
		if old := before[d.RangeId]; old == nil {
			note(split, 0, "Range %d was split off at %s.", d.RangeId, adminpb.KeyText(d.Start))
		} else if old.ReplicaSetVersion != d.ReplicaSetVersion {
			s.noteReplicas(note, old, d)
		}
		s.ranges[d.RangeId] = d
	}
	if cut.First {
		removed = nil
		for id := range before { // in any order: they are sorted below
			if s.ranges[id] == nil {
				removed = append(removed, id)
			}
		}
		slices.Sort(removed)
	}
	for _, id := range removed {
		if old := before[id]; old != nil {
			note(merge, 0, "Range %d, which began at %s, was merged into its left neighbour.", id, adminpb.KeyText(old.Start))
		}
		delete(s.ranges, id)
	}
}

func (s *clusterState) noteReplicas(note note, before, after *rangepb.RangeDescriptor) {
	for _, r := range after.Replicas {
		if old := before.Replica(r.ReplicaId); !r.Learner && (old == nil || old.Learner) && cmp.Or(r.Replaces, old.GetReplaces()) == 0 {
			note(move, r.NodeId, "Range %d gained a replica on %s.", after.RangeId, nameOf(s.members, r.NodeId))
		}
	}
	all := slices.Concat(before.Replicas, after.Replicas)
	for _, r := range before.Replicas {
		if after.Replica(r.ReplicaId) != nil {
			continue
		}
		from := nameOf(s.members, r.NodeId)
		i := slices.IndexFunc(all, func(x *rangepb.Replica) bool {
			successor := after.Replica(x.ReplicaId)
			return x.Replaces == r.ReplicaId && successor != nil && !successor.Learner
		})
		if i < 0 {
			note(move, r.NodeId, "Range %d gave up its replica on %s.", after.RangeId, from)
			continue
		}
		to := all[i]
		reason := adminpb.EnumWord(to.Reason, "MOVE_REASON_")
		note(move, to.NodeId, "Range %d moved from %s to %s (%s).", after.RangeId, from, nameOf(s.members, to.NodeId), reason)
	}
}
