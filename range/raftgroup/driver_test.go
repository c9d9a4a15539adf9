package raftgroup

import (
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"
)

// handRound is a Round whose batch is durable at once, when its turn is over.
type handRound struct{ after []func() }

func (r *handRound) NeedSync()              {}
func (r *handRound) OnDurable(fn func())    { r.after = append(r.after, fn) }
func (r *handRound) OnCommitted(fn func())  { r.after = append(r.after, fn) }
func (r *handRound) Send([]*raftpb.Message) {}

// installer notes which snapshots are to be installed.
type installer struct{ installs []*Install }

func (c *installer) Send(uint64, *raftpb.Message)       {}
func (c *installer) Install(_ uint64, install *Install) { c.installs = append(c.installs, install) }

// drive gives the group its turns until it has nothing to do.
func drive(t *testing.T, db *pebble.DB, g *Group, d *Driver) {
	t.Helper()
	for first := true; first || g.HasReady(); first = false {
		r := &handRound{}
		b := db.NewBatch()
		must(t, d.Begin(r))
		_, err := d.Advance(b, r)
		must(t, err)
		must(t, db.Apply(b, pebble.Sync))
		must(t, b.Close())
		for _, fn := range r.after {
			fn()
		}
	}
}

func snapshotAt(term, index, to uint64) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: new(uint64(1)), To: &to, Term: &term, Snapshot: &raftpb.Snapshot{
		Data:     fmt.Appendf(nil, "%d", index),
		Metadata: &raftpb.SnapshotMetadata{Index: &index, Term: &term, ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}}},
	}}
}

// Whatever becomes of a snapshot that was received, its sender hears of it once: until then
// its raft sends the replica nothing, and no other snapshot of the group is taken here.
func TestEveryReceivedSnapshotEnds(t *testing.T) {
	errEnd := errors.New("the end")
	type outcome struct {
		calls int
		err   error
	}
	for _, c := range []struct {
		name string
		// do is what happens after a good one was received.
		do func(t *testing.T, db *pebble.DB, g *Group, d *Driver, receive func(*raftpb.Message) *outcome)
		// unwanted: it is given back. installs are handed over.
		unwanted, installs int
	}{
		{name: "installed", installs: 1, do: func(t *testing.T, db *pebble.DB, g *Group, d *Driver, _ func(*raftpb.Message) *outcome) {
			drive(t, db, g, d)
		}},
		{name: "another one comes meanwhile", installs: 1, do: func(t *testing.T, db *pebble.DB, g *Group, d *Driver, receive func(*raftpb.Message) *outcome) {
			if o := receive(snapshotAt(3, 30, 2)); o.calls != 1 || o.err == nil {
				t.Errorf("before raft had its turn: %+v", o)
			}
			drive(t, db, g, d)
			if o := receive(snapshotAt(3, 30, 2)); o.calls != 1 || o.err == nil {
				t.Errorf("during the installation: %+v", o)
			}
		}},
		{name: "closed before raft had its turn", unwanted: 1, do: func(_ *testing.T, _ *pebble.DB, _ *Group, d *Driver, _ func(*raftpb.Message) *outcome) {
			d.Close(errEnd)
		}},
		{name: "closed while the install waits for the disk", unwanted: 1, do: func(t *testing.T, db *pebble.DB, _ *Group, d *Driver, _ func(*raftpb.Message) *outcome) {
			b := db.NewBatch()
			_, err := d.Advance(b, &handRound{})
			must(t, err)
			must(t, b.Close())
			d.Close(errEnd)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			db := openDB(t, vfs.NewMem())
			defer db.Close()
			g, _ := loadWith(t, db, Config{ID: 1, ReplicaID: 2})
			carrier := &installer{}
			d := NewDriver(g, carrier)
			receive := func(m *raftpb.Message) *outcome {
				o := &outcome{}
				_ = d.Handle(Received{Message: m, Unwanted: func(err error) { o.calls++; o.err = err }}) // o has it
				return o
			}
			if o := receive(snapshotAt(3, 20, 3)); o.calls != 1 || o.err == nil {
				t.Errorf("one for another replica: %+v", o)
			}
			must(t, d.Handle(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(3))}))
			old := receive(snapshotAt(2, 20, 2))
			drive(t, db, g, d)
			if old.calls != 1 || old.err != nil {
				t.Errorf("one of an older term: %+v", old)
			}
			o := receive(snapshotAt(3, 20, 2))
			c.do(t, db, g, d, receive)
			if o.calls != c.unwanted || o.calls > 0 && !errors.Is(o.err, errEnd) || len(carrier.installs) != c.installs {
				t.Errorf("%+v, %d installs", o, len(carrier.installs))
			}
		})
	}
}

// A peer cannot have raft take a snapshot whose data did not come.
func TestSnapshotWithoutItsDataIsRefused(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	defer db.Close()
	g, _ := loadWith(t, db, Config{ID: 1, ReplicaID: 2})
	d := NewDriver(g, &installer{})
	if err := d.Handle(snapshotAt(3, 20, 2)); !errors.Is(err, ErrSnapshot) {
		t.Errorf("%v", err)
	}
	drive(t, db, g, d)
	if g.Restoring() != nil {
		t.Error("raft has it")
	}
}

func (*installer) Expedite(_, _ uint64) {}
