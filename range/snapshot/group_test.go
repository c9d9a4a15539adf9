package snapshot

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// machine is the state machine of a range: an entry is a revision, and a key that is put
// at it.
type machine struct {
	n        *node
	id       uint64
	resolved int64
	restored int
}

func (m *machine) Apply(b *pebble.Batch, index, term uint64, data []byte) error {
	if len(data) == 0 {
		return nil
	}
	rev := int64(binary.BigEndian.Uint64(data))
	m.resolved = rev
	// Each key is put once, so that nothing is read of what is not committed.
	return m.n.store.Apply(b, rev, []mvcc.Effect{{Key: data[8:], Value: fmt.Append(nil, rev), Version: 1}})
}

func (m *machine) ApplyConfChange(*pebble.Batch, uint64, uint64, *raftpb.ConfState, []byte) error {
	return nil
}

func (m *machine) AppliedState(dst []byte) []byte {
	b, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(dst, &rangepb.RangeState{Format: 1, Resolved: m.resolved})
	must(m.n.t, err)
	return b
}

func (m *machine) Restored(index, term uint64) error {
	saved, err := replica.Load(m.n.db, m.id)
	m.resolved = saved.Resolved
	m.restored++
	return err
}

// member is a replica of a group on a node.
type member struct {
	*node
	group   *raftgroup.Group
	machine *machine
}

// cluster is a group whose members exchange messages and snapshots.
type cluster struct {
	t       testing.TB
	id      uint64
	members map[uint64]*member
	msgs    []*raftpb.Message
	streams map[string][][]byte // snapshots on their way, by what their messages say
	cut     uint64              // a member that nothing reaches
}

func (c *cluster) load(n *node) *member {
	l, err := raftlog.LoadBlank(n.db, c.id)
	must(c.t, err)
	m := &member{node: n, machine: &machine{n: n, id: c.id}}
	if !l.Blank() {
		saved, err := replica.Load(n.db, c.id)
		must(c.t, err)
		m.machine.resolved = saved.Resolved
	}
	m.group, err = raftgroup.New(raftgroup.Config{ID: c.id, ReplicaID: n.id, Log: l, Machine: m.machine, Logger: zap.NewNop(), Budget: raftlog.Unbounded(), LogLimit: func() uint64 { return 0 }, SlackTicks: func() int { return 0 }, KeepEntries: 4, KeepBytes: 1 << 10, MaxLogBytes: 1})
	must(c.t, err)
	c.members[n.id] = m
	return m
}

// run goes on until nothing happens any more.
func (c *cluster) run() {
	t := c.t
	for again := true; again; {
		again = false
		for id := uint64(1); id <= 3; id++ {
			m := c.members[id]
			for m.group.HasReady() {
				again = true
				b := m.db.NewBatch()
				w, err := m.group.Ready(b)
				must(t, err)
				must(t, m.db.Apply(b, pebble.Sync))
				must(t, b.Close())
				c.msgs = append(c.msgs, w.Send...)
				for _, s := range w.Snapshots {
					c.send(m, s)
				}
				if w.NeedsSync || len(w.WhenDurable) > 0 {
					send, err := m.group.Durable(w)
					must(t, err)
					c.msgs = append(c.msgs, send...)
				}
				if w.Install != nil {
					c.install(m, w.Install)
				}
			}
		}
		for len(c.msgs) > 0 {
			again = true
			msg := c.msgs[0]
			c.msgs = c.msgs[1:]
			if msg.GetTo() == c.cut || msg.GetFrom() == c.cut {
				continue
			}
			if err := c.members[msg.GetTo()].group.Step(proto.CloneOf(msg)); err != nil {
				t.Log(err)
			}
			if msg.GetType() == raftpb.MsgSnap {
				must(t, c.members[msg.GetFrom()].group.ReportSnapshot(msg.GetTo(), true))
			}
		}
	}
}

// send streams a snapshot; its message arrives when all of it is there.
func (c *cluster) send(m *member, want *raftpb.Message) {
	src, err := NewSource(m.db, c.id, want)
	must(c.t, err)
	var chunks [][]byte
	for last := false; !last; {
		var chunk []byte
		chunk, last, err = src.Next(nil)
		must(c.t, err)
		chunks = append(chunks, chunk)
	}
	must(c.t, src.Close())
	msg := proto.CloneOf(src.Header().Message)
	msg.Snapshot.Data = fmt.Appendf(nil, "stream %d", len(c.streams))
	c.streams[string(msg.Snapshot.Data)] = chunks
	c.msgs = append(c.msgs, msg)
}

func (c *cluster) install(m *member, i *raftgroup.Install) {
	in, err := NewIncoming(m.db, m.opts, intact{}, m.fs.PathJoin("db", "snapshots", string(i.Snapshot.GetData())))
	must(c.t, err)
	for _, chunk := range c.streams[string(i.Snapshot.GetData())] {
		must(c.t, in.Take(chunk))
	}
	must(c.t, in.Install(m.db, m.store, i.Rows))
	must(c.t, m.group.Installed(m.machine.Restored))
}

// A group over real data: a member that lags behind what is cut off, and one that knows
// nothing, get the range from the leader, go on with its log, and have the same as it,
// also after a crash.
func TestGroupSendsAndInstallsSnapshots(t *testing.T) {
	c := &cluster{t: t, id: 1, members: make(map[uint64]*member), streams: make(map[string][][]byte)}
	d := descriptor(1, 1, "", "m")
	d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: 3, ReplicaId: 3})
	for id := uint64(1); id <= 3; id++ {
		n := newNode(t, id)
		if id < 3 { // the third is blank
			n.begin(d, 1)
		}
		c.load(n)
	}
	leader := c.members[1]
	must(t, leader.group.Campaign())
	c.run()
	rng := rand.New(rand.NewPCG(1, 1))
	rev := int64(1)
	write := func(writes int) {
		for range writes {
			rev++
			key := fmt.Appendf(nil, "a%06d-%d", rng.IntN(1_000_000), rev)
			must(t, leader.group.Propose(append(binary.BigEndian.AppendUint64(nil, uint64(rev)), key...)))
			c.run()
		}
	}
	tick := func() {
		for range 3 {
			must(t, leader.group.Tick())
			c.run()
		}
	}
	write(200)
	tick()
	if c.members[3].machine.restored == 0 {
		t.Fatal("the blank member got no snapshot")
	}
	c.cut = 2
	write(200)
	c.cut = 0
	tick()
	if c.members[2].machine.restored == 0 {
		t.Fatal("the member that lagged got no snapshot")
	}
	write(20)
	tick()
	want := leader.versions(d.Span())
	for _, id := range []uint64{2, 3} {
		m := c.members[id]
		same(t, leader.node, m.node, 1, 2, rev)
		index, _ := leader.group.Applied()
		if got, _ := m.group.Applied(); got != index {
			t.Errorf("member %d has applied %d, the leader %d", id, got, index)
		}
		m.crash()
		c.load(m.node)
		if got := m.versions(d.Span()); got != want {
			t.Errorf("after a crash member %d has\n%s\nwant\n%s", id, got, want)
		}
	}
	c.run()
	write(20)
	tick()
	same(t, leader.node, c.members[2].node, 1, 2, rev)
	same(t, leader.node, c.members[3].node, 1, 2, rev)
}

func (*machine) NeedsCommitted([]byte) bool { return false }
