package raftgroup

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/raftlog"
)

const netGroup = 5

// network is a group with a replica on each of some nodes, messages between
// them, and each node's disk, which it may share with other groups. Nothing happens by
// itself.
type network struct {
	t     testing.TB
	id    uint64 // of the group
	tune  func(*Group)
	nodes map[uint64]*node
	msgs  []*raftpb.Message
	// data is that of snapshots on their way, by what their messages say. It arrives
	// with the message.
	data      map[string][]raftlog.Row
	snapshots int // that were installed
	cut       map[[2]uint64]bool
	// history is what was applied anywhere, by index: all must agree.
	history map[uint64]string
	// leaders is who led each term.
	leaders map[uint64]uint64
}

// disk is a node's engine, with a replica of each of some groups.
type disk struct {
	fs    *vfs.MemFS
	db    *pebble.DB
	nodes []*node
}

func newDisk(t testing.TB) *disk {
	fs := vfs.NewCrashableMem()
	return &disk{fs: fs, db: openDB(t, fs)}
}

// node is a replica on a node.
type node struct {
	*disk
	net     *network
	id      uint64
	g       *Group
	j       *journal
	reader  *shortReader      // what g and j read
	pending []Work            // not reported durable, oldest first
	covered int               // the first of them, which a sync covers
	install *Install          // handed out, not in the engine yet
	taken   []*raftpb.Message // snapshots that arrived, of which nobody was told yet
	onDisk  uint64            // applied, as of the newest sync
	reads   []string
	down    bool
	stalled bool // its disk syncs nothing
	// shortAfterSnapshot: what a snapshot has brought cannot be read at first.
	shortAfterSnapshot bool
}

// newNetwork makes a group of voters, each with a disk of its own.
func newNetwork(t testing.TB, voters ...uint64) *network {
	disks := make(map[uint64]*disk)
	for _, id := range voters {
		disks[id] = newDisk(t)
	}
	return newNetworkOn(t, netGroup, disks, voters, nil)
}

// newNetworkOn makes a group with a replica on each disk. Those that are no voters are
// blank. tune may change the limits of each replica that is loaded.
func newNetworkOn(t testing.TB, group uint64, disks map[uint64]*disk, voters []uint64, tune func(*Group)) *network {
	n := &network{
		t: t, id: group, tune: tune, nodes: make(map[uint64]*node), cut: make(map[[2]uint64]bool),
		data:    make(map[string][]raftlog.Row),
		history: make(map[uint64]string), leaders: make(map[uint64]uint64),
	}
	for _, id := range slices.Sorted(maps.Keys(disks)) {
		nd := &node{net: n, id: id, disk: disks[id]}
		nd.nodes = append(nd.nodes, nd)
		if slices.Contains(voters, id) {
			begin(t, nd.db, group, voters...)
		}
		n.nodes[id] = nd
		nd.start()
	}
	return n
}

// writeWithout has a leader write small entries while another replica is down.
func (nd *node) writeWithout(other uint64, entries int) {
	n := nd.net
	n.nodes[other].down = true
	for i := range entries {
		must(n.t, nd.g.Propose(fmt.Append(nil, i)))
		n.stabilize()
	}
	n.nodes[other].down = false
}

// close closes the disks.
func (n *network) close() {
	for _, id := range n.ids() {
		must(n.t, n.nodes[id].db.Close())
	}
}

func (n *network) ids() []uint64 {
	var ids []uint64
	for id := range n.nodes {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

func (nd *node) start() {
	nd.reader = &shortReader{Reader: nd.db}
	nd.g, nd.j = loadWith(nd.net.t, nd.reader, Config{ID: nd.net.id, ReplicaID: nd.id})
	if nd.net.tune != nil {
		nd.net.tune(nd.g)
	}
	nd.onDisk, _ = nd.g.Applied()
	nd.j.onApply = nd.applied
}

func (nd *node) applied(index, term uint64, data []byte) {
	says := fmt.Sprintf("%d %s", term, data)
	if was, ok := nd.net.history[index]; ok && was != says {
		nd.net.t.Fatalf("replica %d applies %q at %d, elsewhere it was %q", nd.id, says, index, was)
	}
	nd.net.history[index] = says
}

// ready does one Ready, written and not synced.
func (nd *node) ready() (w Work, worked bool) {
	if !nd.g.HasReady() {
		return Work{}, false
	}
	t := nd.net.t
	b := nd.db.NewBatch()
	w, err := nd.g.Ready(b)
	must(t, err)
	must(t, nd.db.Apply(b, pebble.NoSync))
	must(t, b.Close())
	nd.net.send(w.Send)
	for _, m := range w.Snapshots {
		nd.sendSnapshot(m)
	}
	if w.Install != nil {
		nd.install = w.Install
	}
	nd.reportTaken(true)
	for _, rs := range w.ReadStates {
		nd.reads = append(nd.reads, fmt.Sprintf("%s@%d", rs.RequestCtx, rs.Index))
	}
	if nd.g.IsLeader() {
		if was := nd.net.leaders[nd.g.Term()]; was != 0 && was != nd.id {
			t.Fatalf("replicas %d and %d lead term %d", was, nd.id, nd.g.Term())
		}
		nd.net.leaders[nd.g.Term()] = nd.id
	}
	switch {
	case !w.NeedsSync && len(w.WhenDurable) == 0:
	case !w.NeedsSync && len(nd.pending) == 0:
		nd.durable(w)
	default:
		nd.pending = append(nd.pending, w)
	}
	nd.checkDurable()
	return w, true
}

// syncLog syncs what is written so far. The group does not hear of it before
// sync; what is written until then is not covered.
func (nd *node) syncLog() {
	must(nd.net.t, nd.db.LogData(nil, pebble.Sync))
	nd.covered = len(nd.pending)
	nd.onDisk, _ = nd.g.Applied()
}

// sync reports the oldest work durable, and those after it that wait for nothing
// else; it syncs first if that did not happen yet.
func (nd *node) sync() bool {
	if len(nd.pending) == 0 || nd.stalled {
		return false
	}
	if nd.covered == 0 {
		nd.syncLog()
	}
	for first := true; len(nd.pending) > 0 && (first || !nd.pending[0].NeedsSync); first = false {
		w := nd.pending[0]
		nd.pending = nd.pending[1:]
		nd.covered = max(nd.covered-1, 0)
		nd.durable(w)
	}
	nd.checkDurable()
	return true
}

// checkDurable checks that the group takes nothing for durably applied, and cuts
// nothing off its log, that the disk does not have applied.
func (nd *node) checkDurable() {
	if cut := firstIndex(nd.g) - 1; cut > nd.onDisk || nd.g.durableApplied > nd.onDisk {
		nd.net.t.Fatalf("replica %d: cut to %d, durably applied %d, the disk has applied %d", nd.id, cut, nd.g.durableApplied, nd.onDisk)
	}
}

func (nd *node) durable(w Work) {
	msgs, err := nd.g.Durable(w)
	must(nd.net.t, err)
	nd.net.send(msgs)
}

// crash loses what was not synced, but the given percentage of it: of all replicas on
// the disk.
func (nd *node) crash(cfg vfs.CrashCloneCfg) {
	fs := nd.fs.CrashClone(cfg)
	must(nd.net.t, nd.db.Close())
	nd.fs, nd.db = fs, openDB(nd.net.t, fs)
	for _, r := range nd.nodes {
		r.pending, r.covered, r.install, r.reads = nil, 0, nil, nil
		r.start()
		r.reportTaken(false)
	}
}

// sendSnapshot sends the rows of the group as they are in the engine now.
func (nd *node) sendSnapshot(m *raftpb.Message) {
	t := nd.net.t
	md, err := raftlog.ReadMetadata(nd.db, nd.net.id)
	must(t, err)
	if md.GetIndex() < m.GetSnapshot().GetMetadata().GetIndex() {
		t.Fatalf("replica %d: the engine has applied %v, raft names %v", nd.id, md, m.GetSnapshot().GetMetadata())
	}
	var rows []raftlog.Row
	for _, kind := range []byte{durable.KindApplied, durable.KindConfState, durable.KindState} {
		it, err := nd.db.NewIter(&pebble.IterOptions{
			LowerBound: durable.GroupKey(nd.net.id, kind), UpperBound: durable.GroupKey(nd.net.id, kind+1)})
		must(t, err)
		for it.First(); it.Valid(); it.Next() {
			rows = append(rows, raftlog.Row{Key: slices.Clone(it.Key()), Value: slices.Clone(it.Value())})
		}
		must(t, it.Close())
	}
	m = proto.Clone(m).(*raftpb.Message)
	m.Snapshot.Metadata = md
	m.Snapshot.Data = fmt.Appendf(nil, "%d/%d from %d in term %d", md.GetIndex(), md.GetTerm(), nd.id, m.GetTerm())
	nd.net.data[string(m.Snapshot.Data)] = rows
	nd.net.send([]*raftpb.Message{m})
}

// installNow puts the snapshot that was handed out into the engine, after a sync of
// everything before.
func (nd *node) installNow() bool {
	if nd.install == nil || nd.stalled {
		return false
	}
	t := nd.net.t
	rows, ok := nd.net.data[string(nd.install.Snapshot.GetData())]
	if !ok {
		t.Fatalf("replica %d: no data for %v", nd.id, nd.install.Snapshot)
	}
	nd.syncLog()
	b := nd.db.NewBatch()
	must(t, b.DeleteRange(durable.GroupKey(nd.net.id, 0), durable.GroupKey(nd.net.id+1, 0), nil))
	for _, r := range append(slices.Clone(rows), nd.install.Rows...) {
		must(t, b.Set(r.Key, r.Value, nil))
	}
	must(t, nd.db.Apply(b, pebble.Sync))
	must(t, b.Close())
	nd.install = nil
	nd.net.snapshots++
	if nd.shortAfterSnapshot {
		nd.reader.short = true
		if err := nd.g.Installed(nd.j.Restored); !shortage.Is(err) {
			t.Fatal(err)
		}
		nd.reader.short = false
	}
	must(t, nd.g.Installed(nd.j.Restored))
	nd.onDisk, _ = nd.g.Applied()
	nd.reportTaken(true)
	return true
}

// reportTaken tells the senders of the snapshots that are installed, or that raft had
// no use for, or that a crash has ended.
func (nd *node) reportTaken(ok bool) {
	taken := nd.taken
	nd.taken = nil
	for _, m := range taken {
		if r := nd.g.Restoring(); r != nil && bytes.Equal(r.GetData(), m.GetSnapshot().GetData()) {
			nd.taken = append(nd.taken, m)
			continue
		}
		nd.net.reportSnapshot(m, ok)
	}
}

// lose loses a message in flight.
func (n *network) lose(i int) {
	m := n.msgs[i]
	n.msgs = slices.Delete(n.msgs, i, i+1)
	n.reportSnapshot(m, false)
}

// reportSnapshot tells the sender of a snapshot what became of it.
func (n *network) reportSnapshot(m *raftpb.Message, ok bool) {
	if from := n.nodes[m.GetFrom()]; m.GetType() == raftpb.MsgSnap && !from.down {
		must(n.t, from.g.ReportSnapshot(m.GetTo(), ok))
	}
}

func (n *network) send(msgs []*raftpb.Message) {
	for _, m := range msgs {
		if raft.IsLocalMsgTarget(m.GetTo()) || m.GetTo() == m.GetFrom() {
			n.t.Fatalf("local message leaves: %v", m)
		}
		// As a transport would: the receiver shares nothing with the sender.
		n.msgs = append(n.msgs, proto.Clone(m).(*raftpb.Message))
	}
}

// deliver gives the i-th message to its receiver.
func (n *network) deliver(i int) {
	m := n.msgs[i]
	n.msgs = slices.Delete(n.msgs, i, i+1)
	to := n.nodes[m.GetTo()]
	if to == nil || to.down || n.cut[[2]uint64{m.GetFrom(), m.GetTo()}] {
		n.reportSnapshot(m, false)
		return
	}
	if err := to.g.Step(m); err != nil && !errors.Is(err, raft.ErrStepPeerNotFound) && !errors.Is(err, ErrNotLeader) {
		n.t.Fatalf("replica %d: step %v: %v", m.GetTo(), m, err)
	}
	if m.GetType() == raftpb.MsgSnap {
		to.taken = append(to.taken, m)
	}
}

// stabilize goes on until nothing happens any more.
func (n *network) stabilize() {
	for again := true; again; {
		again = false
		for _, id := range n.ids() {
			nd := n.nodes[id]
			if nd.down {
				continue
			}
			if _, worked := nd.ready(); worked {
				again = true
			}
			if nd.sync() {
				again = true
			}
			if nd.installNow() {
				again = true
			}
		}
		for len(n.msgs) > 0 {
			n.deliver(0)
			again = true
		}
	}
}

// elect makes a replica campaign, and all others that are up willing to vote.
func (n *network) elect(id uint64) {
	for _, other := range n.ids() {
		if nd := n.nodes[other]; other != id && !nd.down {
			for {
				if _, worked := nd.ready(); !worked {
					break
				}
			}
			if !nd.g.IsLeader() {
				must(n.t, nd.g.ForgetLeader())
			}
		}
	}
	must(n.t, n.nodes[id].g.Campaign())
}

func (nd *node) status() string {
	st := nd.g.Status()
	s := fmt.Sprintf("%d: %s term=%d leader=%d committed=%d applied=%d last=%d", nd.id,
		strings.TrimPrefix(st.State.String(), "State"), st.Term, st.Leader, st.Committed, st.Applied, st.LastIndex)
	if nd.g.Serving() {
		s += " serving"
	}
	if len(nd.pending) > 0 {
		s += fmt.Sprintf(" unsynced=%d", len(nd.pending))
	}
	return s
}

func describe(m *raftpb.Message) string {
	s := fmt.Sprintf("%d>%d %s term=%d", m.GetFrom(), m.GetTo(), m.GetType(), m.GetTerm())
	if m.GetFrom() == raft.LocalAppendThread {
		s = fmt.Sprintf("disk>%d %s", m.GetTo(), m.GetType())
	}
	if m.GetIndex() != 0 {
		s += fmt.Sprintf(" index=%d", m.GetIndex())
	}
	if (m.GetType() == raftpb.MsgHeartbeat || m.GetType() == raftpb.MsgHeartbeatResp) && m.GetLogTerm() != 0 {
		s += fmt.Sprintf(" log-term=%d", m.GetLogTerm())
	}
	if m.GetType() == raftpb.MsgApp || m.GetType() == raftpb.MsgHeartbeat {
		s += fmt.Sprintf(" commit=%d", m.GetCommit())
	}
	for _, e := range m.GetEntries() {
		s += fmt.Sprintf(" [%d/%d %s]", e.GetIndex(), e.GetTerm(), e.GetData())
	}
	if m.GetSnapshot() != nil {
		md := m.GetSnapshot().GetMetadata()
		s += fmt.Sprintf(" snapshot=%d/%d voters=%v learners=%v", md.GetIndex(), md.GetTerm(),
			md.GetConfState().GetVoters(), md.GetConfState().GetLearners())
	}
	if m.GetReject() {
		s += " rejected"
	}
	return s
}

func (w Work) describe() string {
	var out []string
	for _, m := range w.Send {
		out = append(out, "send "+describe(m))
	}
	for _, m := range w.WhenDurable {
		out = append(out, "when durable "+describe(m))
	}
	if w.NeedsSync {
		out = append(out, "needs sync")
	}
	if w.Applied {
		out = append(out, fmt.Sprintf("applied to %d", w.appliedIndex))
	}
	for _, m := range w.Snapshots {
		out = append(out, "wants "+describe(m))
	}
	if w.Install != nil {
		md := w.Install.Snapshot.GetMetadata()
		out = append(out, fmt.Sprintf("install snapshot=%d/%d", md.GetIndex(), md.GetTerm()))
	}
	for _, rs := range w.ReadStates {
		out = append(out, fmt.Sprintf("read %s at %d", rs.RequestCtx, rs.Index))
	}
	if len(out) == 0 {
		return "nothing"
	}
	return strings.Join(out, "\n")
}
