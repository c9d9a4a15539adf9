package raftgroup

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
)

// Round is what a Driver needs of a round of the store: one batch of the engine,
// committed once and synced at most once.
type Round interface {
	// NeedSync says that the batch must be synced before OnDurable callbacks run.
	NeedSync()
	// OnDurable registers fn for the time when the batch is durable; without
	// NeedSync, for when every batch before it that needed a sync is.
	OnDurable(fn func())
	// OnCommitted registers fn for the time when the batch is visible to readers.
	OnCommitted(fn func())
	// Send sends messages to other replicas. It may do so before the commit.
	Send(msgs []*raftpb.Message)
}

// Carrier sends and installs the snapshots of the groups of a node. Its methods are called
// by the groups' workers and do not block.
type Carrier interface {
	// Send sends the snapshot that a message (MsgSnap) asks for. What became of it is told
	// to the group's member as a Sent, whatever happens.
	Send(group uint64, m *raftpb.Message)
	// Install puts a snapshot in place that was Received, and then tells the group's
	// member, which goes on with Group.Installed or begins again from its rows.
	Install(group uint64, in *Install)
	// Expedite says that a quorum of the group waits for the snapshot that is in flight to a replica.
	Expedite(group, replica uint64)
}

// Received is a snapshot of the group that another replica has sent and that is here in
// full. It is an inbox item. It ends in Carrier.Install, or in Unwanted.
type Received struct {
	// Message is raft's MsgSnap. The Data of its snapshot is the carrier's, which finds the
	// rest by it.
	Message *raftpb.Message
	// Unwanted is called by the worker, once, if the snapshot will not be installed. why is
	// nil if the replica has no use for it; otherwise another attempt may be made. It does
	// not block.
	Unwanted func(why error)
}

// Refuse says that there is no member that could take it.
func (r Received) Refuse(err error) { r.Unwanted(err) }

// Sent says what became of a snapshot for a replica: it is installed, or was of no use
// there, or it never will be. It is an inbox item.
type Sent struct {
	ReplicaID uint64
	OK        bool
}

// errRestoring refuses a snapshot while another one is on its way into the engine.
var errRestoring = errors.New("raftgroup: a snapshot of the group is being installed")

// Driver drives a Group over the rounds of a store: it stages what raft wants
// into the batch of a round, sends what may leave at once, and tells raft when
// the batch is durable, which lets its promises to others go. Who owns the
// replica calls Begin once at the start of each of its turns and Advance as often
// as it gave the group something, and Close at the end. Like the Group it belongs to
// the worker.
type Driver struct {
	group   *Group
	carrier Carrier
	// received is a snapshot that raft was given, until it is known that raft has no use
	// for it, or the carrier installs it.
	received *Received
	// promises to others have become durable since the last Begin.
	promises []*raftpb.Message
}

// NewDriver returns the driver of a group.
func NewDriver(g *Group, c Carrier) *Driver { return &Driver{group: g, carrier: c} }

// Close closes the group. A snapshot that is not being installed is given back with why.
func (d *Driver) Close(why error) {
	d.giveBack(why)
	d.group.Close()
}

// SetHeldBack says whether the leader has work that waits for syncs of other groups. That counts
// as waiting for its own disk: after an election timeout of it, leadership is handed over.
func (d *Driver) SetHeldBack(held bool) {
	g := d.group
	if g.heldBack = held; !held && g.unsynced == 0 {
		g.stalledTicks = 0
	}
}

// Handle takes an item of the inbox that concerns raft alone: *raftpb.Message, Received or
// Sent. An error says that it was dropped.
func (d *Driver) Handle(ev any) error {
	switch ev := ev.(type) {
	case *raftpb.Message:
		if ev.GetType() == raftpb.MsgSnap {
			return ErrSnapshot
		}
		return d.group.Step(ev)
	case Sent:
		return d.group.ReportSnapshot(ev.ReplicaID, ev.OK)
	case Received:
		if d.received != nil || d.group.Restoring() != nil {
			ev.Unwanted(errRestoring)
			return errRestoring
		}
		d.received = &ev
		err := d.group.Step(ev.Message)
		if err != nil {
			d.giveBack(err)
		}
		return err
	}
	panic(fmt.Sprintf("raftgroup: group %d: item %T", d.group.ID(), ev))
}

// giveBack ends a snapshot that raft was given and that is not being installed.
func (d *Driver) giveBack(why error) {
	if r := d.received; r != nil {
		d.received = nil
		r.Unwanted(why)
	}
}

// Begin sends what the batches that have become durable promise. The error is
// the fault that has stopped the group, if one has: sticky, as Group.Failed.
func (d *Driver) Begin(r Round) error {
	if err := d.group.Failed(); err != nil {
		return err
	}
	r.Send(coalesce(d.promises))
	d.promises = nil
	return nil
}

// Advance gives raft its turn, if it has anything to do: see Group.Ready for what
// is staged into b and for errors. It says whether entries were applied and which
// rounds of ReadIndex were confirmed.
func (d *Driver) Advance(b *pebble.Batch, r Round) (Work, error) {
	if !d.group.HasReady() {
		d.judge()
		return Work{}, d.group.Failed()
	}
	w, err := d.group.Ready(b)
	if err != nil {
		return Work{}, err
	}
	w.Send = coalesce(w.Send)
	r.Send(w.Send)
	if w.NeedsSync {
		r.NeedSync()
	}
	if w.NeedsSync || len(w.WhenDurable) > 0 {
		// A closure over w would move every Work to the heap.
		sync, answers, applied, written := w.NeedsSync, w.WhenDurable, w.appliedIndex, w.written
		r.OnDurable(func() {
			// A fault sticks in the group, and the next Begin reports it.
			send, _ := d.group.Durable(Work{NeedsSync: sync, WhenDurable: answers, appliedIndex: applied, written: written})
			d.promises = adopt(d.promises, send)
		})
	}
	for _, m := range w.Snapshots {
		r.OnCommitted(func() { d.carrier.Send(d.group.ID(), m) })
	}
	for _, replica := range w.Urgent {
		r.OnCommitted(func() { d.carrier.Expedite(d.group.ID(), replica) })
	}
	d.judge()
	if install := w.Install; install != nil {
		// Later than OnCommitted, where what was applied before it is made known.
		r.OnDurable(func() {
			d.received = nil
			d.carrier.Install(d.group.ID(), install)
		})
	}
	return w, nil
}

// judge gives a snapshot back that raft did not take.
func (d *Driver) judge() {
	// While there is more to do the batch was full before raft had its turn.
	if !d.group.HasReady() && d.group.Restoring() == nil {
		d.giveBack(nil)
	}
}
