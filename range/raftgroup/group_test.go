package raftgroup

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// A sole voter's log holds little more than what is not durably applied, however
// long it runs, and cutting it does not need a row each time.
func TestLogOfSoleVoterStaysShort(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	defer db.Close()
	begin(t, db, 1, 1)
	g, j := load(t, db, 1, 1)
	settle(t, db, g)
	for i := range 1000 {
		must(t, g.Propose(fmt.Append(nil, i)))
		settle(t, db, g)
		st := g.Status()
		if held := st.LastIndex - firstIndex(g) + 1; held > 2*truncateEntries {
			t.Fatalf("%d entries held: %s", held, st)
		}
	}
	for range 3 {
		must(t, g.Propose([]byte(strings.Repeat("x", truncateBytes))))
		settle(t, db, g)
	}
	if st := g.Status(); st.LogBytes > 3*truncateBytes {
		t.Errorf("%d bytes held: %s", st.LogBytes, st)
	}
	// What is left is enough to start again.
	before, _ := g.Applied()
	g, again := load(t, db, 1, 1)
	settle(t, db, g)
	if after, _ := g.Applied(); after != before+1 || again.count != j.count+1 {
		t.Errorf("applied %d after %d, counted %d after %d", after, before, again.count, j.count)
	}
}

func firstIndex(g *Group) uint64 {
	first, _ := g.log.FirstIndex()
	return first
}

// A leader of several keeps what the slowest follower lacks, up to a bound, and
// followers keep what they would need of it as leaders.
func TestLeaderKeepsWhatFollowersLack(t *testing.T) {
	n := newNetwork(t, 1, 2, 3)
	defer n.close()
	n.elect(1)
	n.stabilize()
	leader := n.nodes[1]
	leader.writeWithout(3, 3*defaultKeep)
	if first := firstIndex(leader.g); first > 3 {
		t.Errorf("first index %d while a follower has 2 entries", first)
	}
	must(t, leader.g.Tick())
	n.stabilize()
	n.checkAll(t)
	for i := range truncateEntries {
		must(t, leader.g.Propose(fmt.Append(nil, "more", i)))
		n.stabilize()
	}
	for _, nd := range n.nodes {
		st := nd.g.Status()
		if held := st.LastIndex - firstIndex(nd.g) + 1; held > 2*truncateEntries {
			t.Errorf("%d entries held with all followers up to date: %s", held, st)
		}
	}
	if n.snapshots != 0 {
		t.Errorf("%d snapshots, with the entries kept", n.snapshots)
	}
}

// A follower that is gone for long fills no disk: beyond the bound of the group, or of
// the node, its entries go, and it gets a snapshot when it is back. Followers keep no
// entries in memory, and a leader none while nothing happens.
func TestDeadFollowerFillsNoDisk(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	for _, tt := range []struct {
		name   string
		max    uint64
		budget *raftlog.Budget
	}{
		{"group", 1 << 20, nil},
		{"node", 1 << 40, &raftlog.Budget{TailBytes: 1 << 40, RowLimit: func(uint64) uint64 { return 3 << 20 }}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			disks := map[uint64]*disk{1: newDisk(t), 2: newDisk(t), 3: newDisk(t)}
			n := newNetworkOn(t, netGroup, disks, []uint64{1, 2, 3}, func(g *Group) {
				g.cut.maxLog = tt.max
				if tt.budget != nil {
					g.cut.budget = tt.budget
					g.log.UseBudget(tt.budget)
				}
			})
			defer n.close()
			n.elect(1)
			n.stabilize()
			leader := n.nodes[1]
			n.nodes[3].down = true
			value := bytes.Repeat([]byte("x"), 16<<10)
			var most uint64
			for range 512 { // 8 MiB
				must(t, leader.g.Propose(value))
				n.stabilize()
				most = max(most, leader.g.Status().LogBytes)
			}
			if most > 4<<20 || most < 512<<10 {
				t.Errorf("the leader kept up to %d bytes for a follower that is gone", most)
			}
			if got := n.nodes[2].g.Status().LogBytes; got > defaultKeepBytes+2*truncateBytes {
				t.Errorf("a follower keeps %d bytes", got)
			}
			if n.nodes[2].g.log.TailBytes() != 0 || leader.g.log.TailBytes() == 0 {
				t.Errorf("in memory: %d bytes on the leader, %d on a follower", leader.g.log.TailBytes(), n.nodes[2].g.log.TailBytes())
			}
			n.nodes[3].down = false
			for range defaultElection {
				must(t, leader.g.Tick())
				n.stabilize()
			}
			if n.snapshots == 0 {
				t.Error("no snapshot for the follower that came back")
			}
			n.checkAll(t)
			if leader.g.log.TailBytes() != 0 {
				t.Errorf("an idle leader has %d bytes in memory", leader.g.log.TailBytes())
			}
			if tt.budget != nil {
				for _, nd := range n.nodes {
					nd.g.Close()
				}
				if tail, rows := tt.budget.Used(); tail != 0 || rows != 0 {
					t.Errorf("%d and %d bytes of the budget are used by nobody", tail, rows)
				}
			}
		})
	}
}

// What is written while a snapshot is on its way is kept for its receiver, which needs
// no second one.
func TestSnapshotUnderWayKeepsTheLogBehindIt(t *testing.T) {
	disks := map[uint64]*disk{1: newDisk(t), 2: newDisk(t), 3: newDisk(t)}
	n := newNetworkOn(t, netGroup, disks, []uint64{1, 2, 3}, func(g *Group) { g.cut.maxLog = 512 << 10 })
	defer n.close()
	n.elect(1)
	n.stabilize()
	value := bytes.Repeat([]byte("x"), 16<<10)
	write := func(entries int) {
		for range entries {
			must(t, n.nodes[1].g.Propose(value))
			n.stabilize()
		}
	}
	n.nodes[3].down = true
	write(64)
	n.nodes[3].down, n.nodes[3].stalled = false, true // it takes its time to install
	must(t, n.nodes[1].g.Tick())
	n.stabilize()
	if n.nodes[3].install == nil {
		t.Fatal("no snapshot is being installed")
	}
	write(64)
	n.nodes[3].stalled = false
	for range 3 {
		must(t, n.nodes[1].g.Tick())
		n.stabilize()
	}
	n.checkAll(t)
	if n.snapshots != 1 {
		t.Errorf("%d snapshots", n.snapshots)
	}
}

// While the node has no room for them, leaders keep no entries in memory.
func TestTailsShareABudget(t *testing.T) {
	b := &raftlog.Budget{TailBytes: 64 << 10, RowLimit: func(uint64) uint64 { return 1 << 30 }}
	disks := map[uint64]*disk{1: newDisk(t), 2: newDisk(t), 3: newDisk(t)}
	var groups []*network
	for id := range uint64(8) {
		groups = append(groups, newNetworkOn(t, 10+id, disks, []uint64{1, 2, 3}, func(g *Group) {
			g.cut.budget = b
			g.log.UseBudget(b)
		}))
	}
	defer groups[0].close()
	value := bytes.Repeat([]byte("x"), 4<<10)
	for _, n := range groups {
		n.elect(1)
		n.stabilize()
		for range 10 {
			must(t, n.nodes[1].g.Propose(value))
			n.stabilize()
		}
	}
	if tail, rows := b.Used(); tail > 128<<10 || rows < 8*3*40<<10 {
		t.Errorf("%d bytes in memory, %d on disk", tail, rows)
	}
}

// The log is cut, and DurableApplied grows, only as far as the disk has it
// applied. Two appends are always in flight: the sync of the older one is over
// before the batch that applies what it made durable is written, and is heard of
// after it. A crash leaves a whole log.
func TestLogIsCutOnlyBelowWhatIsDurablyApplied(t *testing.T) {
	fs := vfs.NewCrashableMem()
	db := openDB(t, fs)
	begin(t, db, 1, 1)
	g, _ := load(t, db, 1, 1)
	settle(t, db, g)
	var onDisk uint64 // applied, as of the newest sync
	check := func(i int) {
		t.Helper()
		if cut := firstIndex(g) - 1; cut > onDisk || g.durableApplied > onDisk {
			t.Fatalf("after %d proposals: cut to %d, durably applied %d, the disk has applied %d", i, cut, g.durableApplied, onDisk)
		}
	}
	const proposals = 300
	cuts := 0
	for i := 2; i <= proposals; i += 2 {
		var inFlight []Work
		for range 2 {
			must(t, g.Propose(fmt.Append(nil, i)))
			inFlight = append(inFlight, written(t, db, g))
			must(t, db.LogData(nil, pebble.Sync))
			onDisk, _ = g.Applied()
		}
		before := firstIndex(g)
		for len(inFlight) > 0 {
			_, err := g.Durable(inFlight[0])
			must(t, err)
			inFlight = inFlight[1:]
			check(i)
			if len(inFlight) > 0 && !inFlight[0].NeedsSync {
				continue // it waited for the same sync: the store reports both at once
			}
			w := written(t, db, g)
			check(i)
			if w.NeedsSync {
				t.Fatalf("nothing was proposed: %s", w.describe())
			}
			if len(w.WhenDurable) > 0 {
				inFlight = append(inFlight, w)
			}
		}
		if firstIndex(g) > before {
			cuts++
		}
		if i%10 == 0 {
			crashed := openDB(t, fs.CrashClone(vfs.CrashCloneCfg{}))
			a, err := raftlog.ReadApplied(crashed, 1)
			must(t, err)
			if a.Index != onDisk {
				t.Fatalf("the test takes %d for applied on the disk, it is %d", onDisk, a.Index)
			}
			g, j := load(t, crashed, 1, 1)
			settle(t, crashed, g)
			if j.count != uint64(i+2) { // the own-term entries before and after
				t.Fatalf("after %d proposals and a crash %d entries are applied", i, j.count)
			}
			must(t, crashed.Close())
		}
	}
	if cuts < proposals/truncateEntries-1 {
		t.Errorf("the log was cut %d times", cuts)
	}
	must(t, db.Close())
}

// A Work that has no sync of its own is heard of at the end of one that began
// before it was written: that says nothing about what it applied.
func TestSyncBeforeABatchDoesNotCoverWhatItApplies(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	defer db.Close()
	begin(t, db, 1, 1)
	g, _ := load(t, db, 1, 1)
	settle(t, db, g)
	durable := func(w Work) {
		_, err := g.Durable(w)
		must(t, err)
	}
	must(t, g.Propose([]byte("a")))
	first := written(t, db, g)
	must(t, g.Propose([]byte("b")))
	second := written(t, db, g)
	durable(first)
	before := g.durableApplied
	third := written(t, db, g)
	if third.NeedsSync || !third.Applied || len(third.WhenDurable) == 0 {
		t.Fatalf("the third batch is not one that applies only and answers later: %s", third.describe())
	}
	durable(second)
	durable(third)
	if after := g.durableApplied; after != before {
		t.Errorf("durably applied %d, no sync since %d", after, before)
	}
	must(t, g.Propose([]byte("c")))
	fourth := written(t, db, g)
	durable(fourth)
	if after := g.durableApplied; after != third.appliedIndex+1 {
		t.Errorf("durably applied %d after a sync that covers all, the third batch applied %d, the fourth one more", after, third.appliedIndex)
	}
}

// A group that is loaded again by the same process finds applied what may not
// be durable: it knows only what the log was cut for.
func TestLoadedGroupTakesNothingVisibleForDurable(t *testing.T) {
	fs := vfs.NewCrashableMem()
	db := openDB(t, fs)
	defer db.Close()
	begin(t, db, 1, 1)
	g, _ := load(t, db, 1, 1)
	settle(t, db, g)
	must(t, g.Propose([]byte("a")))
	w := written(t, db, g)
	must(t, db.LogData(nil, pebble.Sync))
	_, err := g.Durable(w)
	must(t, err)
	written(t, db, g) // applies a
	g, _ = load(t, db, 1, 1)
	crashed := openDB(t, fs.CrashClone(vfs.CrashCloneCfg{}))
	defer crashed.Close()
	a, err := raftlog.ReadApplied(crashed, 1)
	must(t, err)
	if applied, _ := g.Applied(); applied <= a.Index {
		t.Fatalf("applied %d, on the disk %d: the test loses nothing", applied, a.Index)
	}
	if g.durableApplied > a.Index {
		t.Errorf("durably applied %d, on the disk %d", g.durableApplied, a.Index)
	}
}

// written does one Ready and writes its batch without a sync.
func written(t *testing.T, db *pebble.DB, g *Group) Work {
	t.Helper()
	b := db.NewBatch()
	w, err := g.Ready(b)
	must(t, err)
	must(t, db.Apply(b, pebble.NoSync))
	must(t, b.Close())
	return w
}

// A row that is damaged while the group runs stops this group, with an error
// that says so, and nothing that it staged is half of something.
func TestDamageWhileRunningStopsTheGroup(t *testing.T) {
	n := newNetwork(t, 1, 2, 3)
	defer n.close()
	n.elect(1)
	n.stabilize()
	leader := n.nodes[1]
	leader.g.cut.keepBytes = 0 // the follower needs what is no longer in memory
	leader.writeWithout(3, 10)
	must(t, leader.db.Set(durable.LogEntryKey(netGroup, 7), []byte("nonsense"), pebble.NoSync))
	must(t, leader.g.Tick())
	var err error
	keep := func(e error) {
		if err == nil && e != nil {
			err = e
		}
	}
	for range 10 {
		b := leader.db.NewBatch()
		w, e := leader.g.Ready(b)
		keep(e)
		must(t, b.Close())
		n.send(w.Send)
		for _, m := range n.msgs {
			e := n.nodes[m.GetTo()].g.Step(m)
			if m.GetTo() == 1 {
				keep(e)
			}
		}
		n.msgs = nil
		for _, id := range []uint64{2, 3} {
			n.nodes[id].ready()
			n.nodes[id].sync()
		}
	}
	if !errors.Is(err, raftlog.ErrCorrupt) {
		t.Fatalf("step: %v", err)
	}
	if _, err := leader.g.Ready(leader.db.NewBatch()); !errors.Is(err, raftlog.ErrCorrupt) {
		t.Errorf("ready afterwards: %v", err)
	}
	if err := leader.g.Propose([]byte("x")); !errors.Is(err, raftlog.ErrCorrupt) || leader.g.Failed() == nil {
		t.Errorf("propose afterwards: %v, failed %v", err, leader.g.Failed())
	}
	if leader.g.HasReady() {
		t.Error("has something to do")
	}
}

// An entry that the machine cannot apply stops the group, and what was applied
// before it in the same batch is covered by the applied state.
func TestErrorOfTheMachineIsAFault(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	defer db.Close()
	begin(t, db, 1, 1)
	g, j := load(t, db, 1, 1)
	settle(t, db, g)
	broken := errors.New("broken")
	j.failAt = 5
	j.fail = broken
	for _, text := range []string{"a", "b", "c"} {
		must(t, g.Propose([]byte(text)))
	}
	var err error
	for err == nil {
		b := db.NewBatch()
		var w Work
		w, err = g.Ready(b)
		must(t, db.Apply(b, pebble.Sync))
		must(t, b.Close())
		if err == nil {
			_, err = g.Durable(w)
		}
	}
	if !errors.Is(err, ErrApply) || !errors.Is(err, broken) || !errors.Is(g.Failed(), ErrApply) {
		t.Errorf("%v, failed %v", err, g.Failed())
	}
	a, err := raftlog.ReadApplied(db, 1)
	must(t, err)
	if rows := j.rows(t, db); rows != "2: 3:a 4:b" || a.Index != 4 {
		t.Errorf("rows %s, applied %d", rows, a.Index)
	}
}

func TestForeignMessagesChangeNothing(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	defer db.Close()
	begin(t, db, 1, 1)
	g, _ := load(t, db, 1, 1)
	settle(t, db, g)
	before := g.Status().String()
	for _, m := range []*raftpb.Message{
		{Type: raftpb.MsgHup.Enum(), To: new(uint64(1)), From: new(uint64(1))},
		{Type: raftpb.MsgStorageAppendResp.Enum(), To: new(uint64(1)), From: new(uint64(9))},
		{Type: raftpb.MsgAppResp.Enum(), To: new(uint64(1)), From: new(uint64(9)), Term: new(uint64(2)), Index: new(uint64(99))},
		{Type: raftpb.MsgHeartbeat.Enum(), To: new(uint64(2)), From: new(uint64(3)), Term: new(uint64(9))},
		{Type: raftpb.MsgSnap.Enum(), To: new(uint64(1)), From: new(uint64(2)), Term: new(uint64(9))},
		{Type: raftpb.MsgProp.Enum(), To: new(uint64(1)), From: new(uint64(2)), Term: new(uint64(9)), Entries: []*raftpb.Entry{{Data: []byte("x")}}},
		{Type: raftpb.MsgTransferLeader.Enum(), To: new(uint64(1)), From: new(uint64(2)), Term: new(uint64(9))},
		{Type: raftpb.MsgReadIndex.Enum(), To: new(uint64(1)), From: new(uint64(2)), Term: new(uint64(9))},
		{Type: raftpb.MsgApp.Enum(), To: new(uint64(1)), From: new(uint64(2))},
		{Type: raftpb.MsgApp.Enum(), To: new(uint64(1)), From: new(uint64(1)), Term: new(uint64(9))},
		{Type: raftpb.MsgApp.Enum(), To: new(uint64(1)), From: new(uint64(2)), Term: new(uint64(9)), Index: new(uint64(2)), LogTerm: new(uint64(2)),
			Entries: []*raftpb.Entry{{Index: new(uint64(4)), Term: new(uint64(9))}}},
		{Type: raftpb.MsgApp.Enum(), To: new(uint64(1)), From: new(uint64(2)), Term: new(uint64(9)), Index: new(uint64(2)), LogTerm: new(uint64(2)),
			Entries: []*raftpb.Entry{{Index: new(uint64(3)), Term: new(uint64(10))}}},
		{Type: raftpb.MessageType(99).Enum(), To: new(uint64(1)), From: new(uint64(2)), Term: new(uint64(9))},
	} {
		if err := g.Step(m); err == nil {
			t.Errorf("%s from %d to %d was taken", m.GetType(), m.GetFrom(), m.GetTo())
		}
	}
	settle(t, db, g)
	if after := g.Status().String(); after != before {
		t.Errorf("%s, before %s", after, before)
	}
	if len(g.Sleep.others) > 0 {
		t.Errorf("kept of who is no replica: %v", g.Sleep.others)
	}
}

// A blank replica takes no entries: there is nothing that they could follow.
func TestBlankReplicaTakesNoEntries(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	defer db.Close()
	g, _ := loadWith(t, db, Config{ID: 1, ReplicaID: 2})
	if err := g.Step(&raftpb.Message{Type: raftpb.MsgApp.Enum(), To: new(uint64(2)), From: new(uint64(1)), Term: new(uint64(2)),
		Entries: []*raftpb.Entry{{Index: new(uint64(1)), Term: new(uint64(1))}}}); err == nil {
		t.Error("it took an entry")
	}
	for range 3 * defaultElection {
		must(t, g.Tick())
		settle(t, db, g)
	}
	if st := g.Status(); st.Term != 0 || st.State != raft.StateFollower {
		t.Errorf("a blank replica campaigns: %s", st)
	}
}

// A replica whose disk was replaced has promised what it does not have: it stops
// instead of ending the process, as raft would, and votes no more.
func TestReplicaThatLostWhatItAcknowledgedStops(t *testing.T) {
	n := newNetwork(t, 1, 2, 3)
	defer n.close()
	n.elect(1)
	n.stabilize()
	must(t, n.nodes[1].g.Propose([]byte("a")))
	n.stabilize()
	must(t, n.nodes[3].db.Close())
	n.nodes[3].disk = newDisk(t)
	n.nodes[3].start()
	must(t, n.nodes[1].g.Tick())
	n.nodes[1].ready()
	for len(n.msgs) > 0 {
		m := n.msgs[0]
		n.msgs = n.msgs[1:]
		if err := n.nodes[m.GetTo()].g.Step(m); m.GetTo() == 3 && !errors.Is(err, ErrLostEntries) {
			t.Errorf("heartbeat that names entries which are lost: %v", err)
		}
	}
	if err := n.nodes[3].g.Failed(); !errors.Is(err, ErrLostEntries) {
		t.Errorf("the replica goes on: %v", err)
	}
}

// Big entries: raft hands out what is committed in portions, and a Ready goes on
// until all is applied.
func TestBacklogIsAppliedInOneReady(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	defer db.Close()
	begin(t, db, 1, 1)
	g, j := load(t, db, 1, 1)
	settle(t, db, g)
	big := strings.Repeat("x", 1<<20)
	for range 12 {
		must(t, g.Propose([]byte(big)))
	}
	b := db.NewBatch()
	w, err := g.Ready(b)
	must(t, err)
	must(t, db.Apply(b, pebble.NoSync))
	must(t, b.Close())
	_, err = g.Durable(w)
	must(t, err)
	b = db.NewBatch()
	_, err = g.Ready(b)
	must(t, err)
	must(t, b.Close())
	if j.count != 13 || !g.Quiet() {
		t.Errorf("applied %d, quiet %v", j.count, g.Quiet())
	}
}
