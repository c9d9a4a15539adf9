package simulation

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has failovers after which a quorum needs a survivor that is far behind.

// lagging is a cluster whose last node is down while range 2, from "m", outgrows its log and
// splits at "t". The right half stays busy on the sequencer's node, which is the first. Range 1 is
// idle, and every node has all of it.
type lagging struct {
	*world
	survivor *simNode
}

func newLagging(t *testing.T, nodes int) lagging {
	w := quiet(t, Options{Seed: 1, Nodes: nodes, Shards: 1, IdleTicks: 20, KeepEntries: 2, MaxLogBytes: 1, Boundaries: [][]byte{[]byte("m")}})
	w.awaitVersion(t)
	first, survivor := w.nodes[0], w.nodes[nodes-1]
	w.placeSequencer(t, first)
	w.put(t, first, "a")
	w.put(t, first, "m")
	w.pass(t, 5*time.Second)
	must(t, survivor.crashFor(time.Hour, deathNoticed))
	for i := range 40 {
		w.put(t, first, fmt.Sprint("m", i))
		w.put(t, first, fmt.Sprint("t", i))
	}
	w.split(t, "t")
	for range 50 {
		w.put(t, first, "t")
		w.pass(t, tickInterval)
	}
	w.placeLeader(t, 3, first)
	for range 5 {
		w.put(t, first, "t")
		w.pass(t, tickInterval)
	}
	w.snapshotPause = 200 * time.Millisecond
	return lagging{w, survivor}
}

// failOver kills the largest minority, with the sequencer's node, and brings the survivor back.
func (l lagging) failOver(t *testing.T) (through *simNode) {
	minority := len(l.nodes) / 2
	for _, n := range l.nodes[:minority] {
		must(t, n.crashFor(time.Hour, deathNoticed))
	}
	l.pass(t, deathNoticed)
	must(t, l.survivor.start())
	return l.nodes[minority]
}

// sent returns how many snapshots of a group have begun to arrive, and whether all were urgent.
func (l lagging) sent(group uint64) (snapshots int, urgent bool) {
	urgent = true
	for _, n := range l.nodes {
		for _, s := range n.transfers {
			if s.out.Group == group && s.chunks > 1 {
				snapshots, urgent = snapshots+1, urgent && s.out.IsUrgent()
			}
		}
	}
	return snapshots, urgent
}

func (t *transfer) demanded() bool {
	select {
	case <-t.out.Demanded():
		return true
	default:
		return false
	}
}

// A range that all survivors have serves at once, and the others after one snapshot each.
func TestSurvivorThatMissedASplit(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			t.Parallel()
			l := newLagging(t, nodes)
			through := l.failOver(t)
			left, right := l.start(t, through, putOf("m", 0)), l.start(t, through, putOf("t", 0))
			intact := l.start(t, through, putOf("a", 0))
			l.until(t, 3*electionTimeout, "a write to the range that the survivors have", func() bool { return intact() > 0 })
			if right() > 0 {
				t.Error("the snapshots are too quick to show anything")
			}
			l.until(t, time.Minute, "writes to both halves", func() bool { return left() > 0 && right() > 0 })
			if !slices.ContainsFunc(l.nodes, func(n *simNode) bool { return slices.ContainsFunc(n.transfers, (*transfer).demanded) }) {
				t.Error("no carrier has heard that writes wait")
			}
			for id := uint64(2); id <= 3; id++ {
				if snapshots, urgent := l.sent(id); snapshots != 1 || !urgent {
					t.Errorf("range %d took %d snapshots; urgent: %v", id, snapshots, urgent)
				}
			}
		})
	}
}

// While no sequencer serves, for whatever reason, a leader finishes the snapshot that its quorum needs.
func TestSnapshotOutlastsTheLackOfASequencer(t *testing.T) {
	l := newLagging(t, 5)
	deliver := l.net.deliver
	l.net.deliver = func(from, to int, msg any) {
		deliver(from, to, &frame{slices.DeleteFunc(slices.Clone(msg.(*frame).messages), func(m groupMessage) bool { return m.group == durable.MetaGroupID })})
	}
	through := l.failOver(t)
	through.core.Ranges.Nudge(2)
	l.until(t, 10*time.Second, "a snapshot", func() bool { snapshots, _ := l.sent(2); return snapshots > 0 })
	l.pass(t, 2*electionTimeout)
	var kept error
	for _, n := range l.nodes[2:] {
		if slices.ContainsFunc(n.core.Ranges.Leads(), func(lead *placementpb.LedRange) bool { return lead.RangeId == 2 }) {
			n.core.Ranges.Leaders.Transfer(2, 0, func(err error) { kept = err })
		}
	}
	l.until(t, time.Minute, "its end", func() bool { return l.survivor.core.Ranges.Readers.Descriptor(2).Span().End != nil })
	if snapshots, _ := l.sent(2); snapshots != 1 || kept == nil {
		t.Errorf("the range took %d snapshots; a leadership transfer ended with %v", snapshots, kept)
	}
}

// A snapshot that no quorum needs is not urgent, until one does.
func TestSnapshotBecomesUrgent(t *testing.T) {
	l := newLagging(t, 3)
	must(t, l.survivor.start())
	l.put(t, l.nodes[0], "m")
	l.until(t, 10*time.Second, "a snapshot", func() bool { snapshots, _ := l.sent(2); return snapshots > 0 })
	if _, urgent := l.sent(2); urgent {
		t.Error("the snapshot is urgent although the other voters are a quorum")
	}
	follower := l.nodes[1-l.leads(2).index]
	must(t, follower.crashFor(time.Hour, deathNoticed))
	l.until(t, electionTimeout, "urgency", func() bool { _, urgent := l.sent(2); return urgent })
}

// A leader falls silent in the middle of a snapshot, and its connection stays open.
func TestSilentSendersSnapshotGivesWayToTheNextLeaders(t *testing.T) {
	l := newLagging(t, 3)
	l.put(t, l.nodes[0], "m")
	l.placeLeader(t, 2, l.nodes[0])
	must(t, l.survivor.start())
	l.until(t, 10*time.Second, "a snapshot", func() bool { snapshots, _ := l.sent(2); return snapshots > 0 })
	l.snapshotPause = time.Hour
	l.pass(t, electionTimeout/2)
	l.snapshotPause = 0
	deliver := l.net.deliver
	l.net.deliver = func(from, to int, msg any) {
		deliver(from, to, &frame{slices.DeleteFunc(slices.Clone(msg.(*frame).messages), func(m groupMessage) bool {
			return m.group == 2 && (from == 0 || to == 0)
		})})
	}
	l.until(t, 5*electionTimeout, "the next leader's snapshot", func() bool { return l.leads(2) == l.nodes[1] })
}

// A fence that lasts deposes no leader, also of a range that it does not wait for.
func TestNoLeaderAbdicatesDuringAFence(t *testing.T) {
	w := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0, 1}}).w
	w.stallFastRange(t)
	w.pass(t, 2*electionTimeout)
	before := w.nodes[1].core.Ranges.Leads()
	w.pass(t, 5*electionTimeout)
	if after := w.nodes[1].core.Ranges.Leads(); w.sequencer() != nil || len(before) < budgetRanges/2 || fmt.Sprint(before) != fmt.Sprint(after) {
		t.Errorf("a sequencer serves: %v; node 1 led %v, and leads %v", w.sequencer() != nil, before, after)
	}
}

// With fast-ranges=off, a range that is lost together with the sequencer's node stops no other.
func TestWithoutFastRangesThereIsNoFence(t *testing.T) {
	w := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0, 1}}).w
	w.put(t, w.nodes[0], keyIn(0, "marks the range"))
	set := false
	w.nodes[1].core.Client.Placement(&placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_SET, Permit: placementpb.Unchecked, Settings: &placementpb.Settings{FastRangesOff: new(true)},
	}, func(r *placementpb.PlacementResult, err error) { set = err == nil && !r.Refused })
	w.until(t, time.Second, "the setting", func() bool { return set })
	w.stallFastRange(t)
	written := w.start(t, w.nodes[1], putOf(keyIn(1, "key"), 0))
	w.until(t, electionTimeout, "a write to another range", func() bool { return written() > 0 })
}

// stallFastRange writes to range 1 on the sequencer's node, which is the first. That node then
// dies, and the last one takes no further part in the range.
func (w *world) stallFastRange(t *testing.T) {
	for range 3 {
		w.put(t, w.nodes[0], keyIn(0, "key"))
		w.pass(t, tickInterval)
	}
	deliver := w.net.deliver
	w.net.deliver = func(from, to int, msg any) {
		deliver(from, to, &frame{slices.DeleteFunc(slices.Clone(msg.(*frame).messages), func(m groupMessage) bool { return m.group == 1 })})
	}
	must(t, w.nodes[0].crashFor(time.Hour, deathNoticed))
}
