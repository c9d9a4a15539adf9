package inspect

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

var epoch = time.Unix(1_000_000, 0)

// world is three members with one manual clock. The first two have logs.
type world struct {
	t               *testing.T
	now             time.Time
	list            *placementpb.NodeList
	sequencer, term uint64
	a, b            *member
}

type member struct {
	*EventLog
	// away members do not poll.
	away   bool
	silent map[uint64]bool
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, now: epoch, list: &placementpb.NodeList{}, sequencer: 1, term: 1}
	for id := range uint64(3) {
		w.list.Nodes = append(w.list.Nodes, &placementpb.Node{NodeId: id + 1, Name: fmt.Sprint("n", id+1), Version: "0.7.0", Incarnation: []byte{1}})
	}
	w.a, w.b = w.open(1), w.open(2)
	w.cut(w.firstCut())
	w.run(10 * time.Second)
	return w
}

func (w *world) open(id uint64) *member {
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = db.Close() }) // It is in memory.
	m := &member{silent: map[uint64]bool{}}
	m.EventLog = OpenEventLog(EventLogConfig{
		NodeID: id, ElectionTimeout: time.Second, Replicas: 5, DB: db, Guard: func(write func() error) error { return write() },
		Now: func() time.Time { return w.now }, Date: func(t time.Time) time.Time { return t },
		Members: func() *placementpb.NodeList { return w.list }, Watched: func() []*placementpb.Node { return w.list.Nodes },
		Sequencer: func() (uint64, uint64) { return w.sequencer, w.term }, Unreachable: func(node uint64) bool { return m.silent[node] },
	})
	return m
}

func (m *member) restart() {
	m.Save()
	m.EventLog = OpenEventLog(m.cfg)
}

func (w *world) firstCut(more ...*rangepb.RangeDescriptor) *placementpb.Cut {
	return &placementpb.Cut{
		First: true, Nodes: w.list, ClusterVersion: &placementpb.ClusterVersion{Version: 6},
		Descriptors: append([]*rangepb.RangeDescriptor{{RangeId: 1, Replicas: []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}}}}, more...),
	}
}

func (w *world) cut(cut *placementpb.Cut) {
	for _, m := range []*member{w.a, w.b} {
		if !m.away {
			m.Cut(cut)
		}
	}
}

func (w *world) run(d time.Duration) {
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(w.a.pollInterval()) {
		for _, m := range []*member{w.a, w.b} {
			if !m.away {
				m.poll()
			}
		}
	}
}

func (w *world) merged(kinds ...string) *adminpb.ListEventsResponse {
	var samples []*adminpb.ServerSample
	for _, m := range []*member{w.a, w.b} {
		if !m.away {
			events := m.List(&adminpb.ListEventsRequest{Limit: MaxListedEvents, Kinds: kinds})
			samples = append(samples, &adminpb.ServerSample{Server: &adminpb.ServerAnswer{Id: m.cfg.NodeID}, Events: events})
		}
	}
	return mergeEvents(samples, MaxListedEvents)
}

// want compares events, the oldest first, each as its second, a ? if it is late, its observers and its message.
func (w *world) want(events []*adminpb.ClusterEvent, want ...string) {
	w.t.Helper()
	var got []string
	for _, e := range slices.Backward(events) {
		late := map[bool]string{true: "?"}[e.Late]
		got = append(got, fmt.Sprintf("%d%s %v %s", e.UnixMs/1000-epoch.Unix(), late, slices.Sorted(slices.Values(e.Observers)), e.Message))
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestEventsOutliveTheSequencerAndRestarts(t *testing.T) {
	w := newWorld(t)
	w.a.silent[3], w.b.silent[3] = true, true
	w.run(time.Minute)
	w.a.away, w.b.silent[1], w.sequencer, w.term = true, true, 2, 2
	w.run(time.Minute)
	history := []string{
		"0? [2] n1 was elected to run the sequencer, in term 1.", "10 [2] n3 stopped answering.",
		"70 [2] n2 was elected to run the sequencer, in term 2.", "70 [2] n1 stopped answering.",
	}
	w.want(w.merged().Events, history...)
	w.want(w.merged().Down, "10 [2] n3 stopped answering.", "70 [2] n1 stopped answering.")

	// Alone, a restarted member cannot know whether they were back meanwhile.
	w.b.restart()
	w.run(time.Minute)
	w.want(w.merged().Events, history...)
	w.want(w.merged().Down, "130? [2] n3 stopped answering.", "130? [2] n1 stopped answering.")

	// The member that returns adds no second election.
	w.a.restart()
	w.a.away, w.b.silent[1] = false, false
	w.run(time.Minute)
	w.want(w.merged(election, memberBack).Events,
		"0 [1 2] n1 was elected to run the sequencer, in term 1.", "70 [1 2] n2 was elected to run the sequencer, in term 2.", "190 [2] n1 answers again.")
}

func TestAMemberThatFlapsIsListedEachTime(t *testing.T) {
	w := newWorld(t)
	for _, silent := range []bool{true, false, true, false} {
		w.a.silent[3] = silent
		w.run(time.Second)
		w.b.silent[3] = silent
		w.run(time.Second)
	}
	w.want(w.merged(memberLost, memberBack).Events,
		"10 [1 2] n3 stopped answering.", "12 [1 2] n3 answers again.", "14 [1 2] n3 stopped answering.", "16 [1 2] n3 answers again.")
	w.want(w.merged().Down)
}

func TestAMemberIsDownSinceTheLastThatHeardIt(t *testing.T) {
	w := newWorld(t)
	w.a.silent[3] = true
	w.run(time.Hour)
	w.b.silent[3] = true
	w.run(time.Minute)
	w.want(w.merged().Down, "3610 [1 2] n3 stopped answering.")
	w.a.restart()
	w.run(time.Minute)
	w.want(w.merged().Down, "3610 [1 2] n3 stopped answering.")
}

func TestChangesInCuts(t *testing.T) {
	w := newWorld(t)
	members := proto.CloneOf(w.list)
	members.Nodes[0].Version, members.Nodes[1].Draining = "0.8.0", true
	members.Nodes[2] = &placementpb.Node{NodeId: 0xd}
	members.Header = &placementpb.MembershipHeader{Replicas: 5, Settings: &placementpb.Settings{
		RangeMaxBytes: new(uint64(128 << 10)), MergeAfterMs: new(uint64(0)), RepairAfterMs: new(uint64(90_000)), PlannerOff: new(true),
		TenantDefaults: &placementpb.TenantDefaults{HistoryBytes: new(int64(1000))},
	}}
	replicas := func(version uint64, replicas ...*rangepb.Replica) *placementpb.Cut {
		return &placementpb.Cut{Descriptors: []*rangepb.RangeDescriptor{{RangeId: 1, ReplicaSetVersion: version, Replicas: replicas}}}
	}
	kept := &placementpb.UserLimit{User: "u", Watchers: new(int64(3))}
	for _, step := range []struct {
		cut  *placementpb.Cut
		want []string
	}{
		{&placementpb.Cut{Revision: 9}, nil},
		{w.firstCut(), nil},
		{&placementpb.Cut{Descriptors: []*rangepb.RangeDescriptor{{RangeId: 2, Start: []byte("a\xff\n")}}}, []string{`Range 2 was split off at "a\xff\n".`}},
		{w.firstCut(&rangepb.RangeDescriptor{RangeId: 3, Start: []byte("c")}), []string{
			`Range 3 was split off at "c".`, `Range 2, which began at "a\xff\n", was merged into its left neighbour.`,
		}},
		{&placementpb.Cut{Removed: []uint64{3}}, []string{`Range 3, which began at "c", was merged into its left neighbour.`}},
		{replicas(1, &rangepb.Replica{NodeId: 1, ReplicaId: 1}, &rangepb.Replica{NodeId: 2, ReplicaId: 2, Learner: true, Replaces: 1, Reason: rangepb.MoveReason_MOVE_REASON_NODE_DOWN}), nil},
		{replicas(2, &rangepb.Replica{NodeId: 2, ReplicaId: 2}), []string{"Range 1 moved from n1 to n2 (node-down)."}},
		{replicas(3, &rangepb.Replica{NodeId: 2, ReplicaId: 2}, &rangepb.Replica{NodeId: 3, ReplicaId: 3}), []string{"Range 1 gained a replica on n3."}},
		{replicas(4, &rangepb.Replica{NodeId: 3, ReplicaId: 3}), []string{"Range 1 gave up its replica on n2."}},
		{&placementpb.Cut{Alarms: &placementpb.AlarmList{Alarms: []*placementpb.Alarm{{Kind: 1, MemberId: 2}}}}, []string{"The alarm NOSPACE of n2 was raised."}},
		{&placementpb.Cut{Alarms: &placementpb.AlarmList{}}, []string{"The alarm NOSPACE of n2 was cleared."}},
		{&placementpb.Cut{ClusterVersion: &placementpb.ClusterVersion{Version: 7, TokenSecret: []byte("secret")}}, []string{"The cluster version rose to 7."}},
		{&placementpb.Cut{Policy: &placementpb.Policy{
			Quotas: []*placementpb.PrefixQuota{{Prefix: []byte("/a/"), Bytes: new(int64(1 << 30))}}, Limits: []*placementpb.UserLimit{kept},
		}}, []string{`The limit of user "u" is now watchers=3.`, `The quota of "/a/" is now bytes=1GiB.`}},
		{&placementpb.Cut{Policy: &placementpb.Policy{Limits: []*placementpb.UserLimit{kept}}}, []string{`The quota of "/a/" was removed.`}},
		{&placementpb.Cut{Nodes: members}, []string{
			"Member n2 began to drain.", "Member d was added.", "Member n3 was removed.", "Member n2 is drained, and holds no ranges.", "n1 now runs release 0.8.0.",
			"The setting merge-after is now off.", "The setting planner is now off.", "The setting range-max-bytes is now 128KiB.",
			"The setting repair-after is now 1m30s.", "The setting tenant-history-quota is now 1000.",
		}},
	} {
		w.run(time.Second)
		before := len(w.merged().Events)
		w.cut(step.cut)
		events := w.merged().Events
		var want []string
		for _, message := range step.want {
			want = append(want, fmt.Sprintf("%d [1 2] %s", w.now.Unix()-epoch.Unix(), message))
		}
		w.want(events[:len(events)-before], want...)
	}
}

// Only the sequencer's node watches the others.
func TestTheNextSequencerKnowsWhenTheLastWasLost(t *testing.T) {
	w := newWorld(t)
	w.b.cfg.Watched = func() []*placementpb.Node {
		if w.sequencer != 2 {
			return nil
		}
		return w.list.Nodes
	}
	w.b.restart()
	w.run(time.Minute)
	w.a.away, w.b.silent[1], w.sequencer = true, true, 0
	w.run(time.Second)
	w.sequencer, w.term = 2, 2
	w.run(time.Minute)
	w.want(w.merged().Down, "71 [2] n1 stopped answering.")
}

func TestAMoveOutOfATenantIsLogged(t *testing.T) {
	w := newWorld(t)
	for _, d := range []*placementpb.TenantDeparture{
		nil, {Allowed: true}, {Allowed: true}, {Allowed: true, Fenced: true}, {Allowed: true}, nil, {Allowed: true},
	} {
		w.a.Tenants([]*placementpb.Tenant{{Id: 7, Name: "team", Departure: d}})
	}
	w.a.Tenants([]*placementpb.Tenant{{Id: 7, Name: "team", Removing: true}})
	w.want(w.merged(tenantMove).Events,
		"10 [1] Tenant team may now move out.", "10 [1] Tenant team was fenced for its move out.", "10 [1] The fence of tenant team was lifted.",
		"10 [1] Tenant team may no longer move out.", "10 [1] Tenant team may now move out.")
}

func TestAMemberThatWasAwayRepeatsNoEvent(t *testing.T) {
	w := newWorld(t)
	w.b.away = true
	cut := w.firstCut(&rangepb.RangeDescriptor{RangeId: 2})
	cut.Alarms = &placementpb.AlarmList{Alarms: []*placementpb.Alarm{{Kind: 2, MemberId: 1}}}
	w.a.TenantMove(7, "team", true)
	w.cut(cut)
	w.run(time.Hour)
	w.b.away = false
	w.b.poll()
	w.b.TenantMove(7, "team", true)
	w.b.Cut(cut)
	w.a.TenantMove(7, "", false)
	w.want(w.merged(alarm, split, tenantMove).Events,
		"10 [1 2] The alarm CORRUPT of n1 was raised.", "10 [1 2] A move into tenant team began.", `10 [1] Range 2 was split off at "".`,
		"3610 [1] The move into tenant team ended.")
}

func TestManySplitsPushOutOnlySplits(t *testing.T) {
	w := newWorld(t)
	for id := range uint64(10 * keptPerKind) {
		w.cut(&placementpb.Cut{Descriptors: []*rangepb.RangeDescriptor{{RangeId: id + 2, Start: make([]byte, 4096)}}})
	}
	w.a.restart()
	w.b.away = true
	events := w.merged().Events
	if len(events) != keptPerKind+1 || events[keptPerKind].Kind != election || !strings.HasPrefix(events[0].Message, "Range 1001 ") ||
		len(events[0].Message) > maxMessageBytes+3 {
		t.Errorf("%d events, from %v to %v", len(events), events[0], events[len(events)-1])
	}
}

func TestACorruptRowLosesOnlyItsKind(t *testing.T) {
	w := newWorld(t)
	w.a.silent[3], w.b.away = true, true
	w.run(time.Second)
	w.a.Save()
	if err := w.a.cfg.DB.Set(rowKey(election), []byte("\x01 corrupt"), nil); err != nil {
		t.Fatal(err)
	}
	w.a.restart()
	w.want(w.merged().Events, "10 [1] n3 stopped answering.")
}
