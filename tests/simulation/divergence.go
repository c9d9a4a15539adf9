package simulation

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap/zapcore"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// checkRest is --corrupt-check-time in a world whose replicas diverge.
const checkRest = 300 * time.Millisecond

var wrongValue = []byte("wrong")

// DivergenceStats counts what became of replicas with wrong data.
type DivergenceStats struct {
	// Planted replicas got a wrong value. Repaired ones were stopped by the check and replaced.
	Planted, Repaired int
	// Raised and Disarmed alarms were seen by another node.
	Raised, Disarmed int
}

// diverger changes a value on one node's disk, and waits until the periodic check and the planner
// have repaired that. It is one of the mover's jobs. The key lies outside those that clients read,
// in the first or the last range.
type diverger struct {
	w *world
	// victim has wrong data for key. Both are nil between two jobs.
	victim *simNode
	key    []byte
	// exposed has the comparisons that may have seen wrong data, and the node that had it.
	exposed map[comparison]*simNode
	// accused are the nodes that a check has rightly blamed.
	accused map[uint64]bool
}

type comparison struct {
	rangeID  uint64
	revision int64
}

func newDiverger(w *world) *diverger {
	return &diverger{w: w, exposed: map[comparison]*simNode{}, accused: map[uint64]bool{}}
}

// rest returns --corrupt-check-time.
func (d *diverger) rest() time.Duration {
	if d == nil {
		return 0
	}
	return checkRest
}

// next begins the mover's next job. Its other jobs could cost the check its majority.
func (d *diverger) next() {
	if w := d.w; w.stats.Divergence.Planted > 0 && w.rng.IntN(3) == 0 {
		w.mover.move(w.rng.IntN(4) == 0)
	} else {
		d.begin()
	}
}

// begin writes a new key, and changes its value once every range can spare a replica.
func (d *diverger) begin() {
	w, m := d.w, d.w.mover
	client := w.clients[w.rng.IntN(w.opt.Clients)]
	key := fmt.Appendf(nil, "%c%d", "az"[w.rng.IntN(2)], w.tick())
	op := &history.Op{Client: client.id, Put: &pb.PutRequest{Key: key, Value: key}}
	m.until("a put of a key to change", func() bool {
		if op.Call == 0 && client.op == nil {
			client.begin(op)
		}
		// The watch of the history must have got the right value.
		return op.Call > 0 && client.op != op && (op.Answer == nil || w.clients[0].lastRevision() >= revisionOf(op))
	}, func() {
		if op.Answer == nil {
			m.next()
			return
		}
		// With the planner off, the replica stays long enough to be sure of an alarm.
		if (w.opt.Seed+uint64(w.stats.Divergence.Planted))%2 == 0 {
			m.whenSettled(func() { d.plant(key, d.awaitRepair) })
			return
		}
		m.whenSettled(func() {
			d.setPlanner(false, func() {
				d.plant(key, func() { d.awaitAlarm(func() { d.setPlanner(true, d.awaitRepair) }) })
			})
		})
	})
}

func (d *diverger) setPlanner(on bool, then func()) {
	d.w.mover.run(&placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_SET, Settings: &placementpb.Settings{PlannerOff: proto.Bool(!on)},
	}, true, func(bool) { then() })
}

// plant changes the value of key on a voter.
func (d *diverger) plant(key []byte, then func()) {
	w, m := d.w, d.w.mover
	m.until(fmt.Sprintf("a voter with key %q", key), func() bool {
		n := w.pick()
		if n == nil || !n.up() || n.core.Router.Directory() == nil {
			return false
		}
		v, found := n.version(key)
		if !found || !n.core.Router.Directory().Lookup(key).HasVoterOn(n.id()) {
			return false
		}
		v.Value = wrongValue
		row, value := v.AppendRow(nil, nil)
		w.failedIf(n.core.DB.Set(row, value, pebble.Sync))
		w.note("node %d gets a wrong value for %q", n.index, key)
		w.stats.Divergence.Planted++
		d.victim, d.key = n, key
		return true
	}, then)
}

// version reads the only version of a key from the node's disk.
func (n *simNode) version(key []byte) (v mvcc.Version, found bool) {
	lower, upper := mvcc.VersionSpan(key, append(bytes.Clone(key), 0))
	it, err := n.core.DB.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, SkipPoint: mvcc.IsHeadKey})
	if err == nil {
		if found = it.First(); found {
			err = v.DecodeRow(bytes.Clone(it.Key()), bytes.Clone(it.Value()))
		}
		err = errors.Join(err, it.Close())
	}
	n.w.failedIf(err)
	return v, found
}

// taints reports whether a running node holds the wrong value.
func (d *diverger) taints(n *simNode) bool {
	if d == nil || d.victim != n {
		return false
	}
	v, _ := n.version(d.key)
	return bytes.Equal(v.Value, wrongValue)
}

// healthy reports whether the victim runs without wrong data and without a stopped replica. A
// snapshot or a move may bring that about before any check does.
func (d *diverger) healthy() bool {
	if d.victim.down {
		return false
	}
	damaged, _ := d.victim.core.Integrity.Damaged()
	return len(damaged) == 0 && !d.taints(d.victim)
}

// alarmed reports whether some other node shows the victim's alarm.
func (d *diverger) alarmed() bool {
	return slices.ContainsFunc(d.w.remaining(), func(n *simNode) bool {
		return n != d.victim && !n.down && slices.Contains(n.corruptMembers(), d.victim.id())
	})
}

// corruptMembers returns the members for which the node shows a CORRUPT alarm.
func (n *simNode) corruptMembers() (ids []uint64) {
	for _, a := range n.core.Alarms.Raised() {
		if a.Alarm == pb.AlarmType_CORRUPT {
			ids = append(ids, a.MemberID)
		}
	}
	return ids
}

func (d *diverger) awaitAlarm(then func()) {
	d.w.mover.until(fmt.Sprint("the alarm of node ", d.victim.index), func() bool { return d.alarmed() || d.healthy() }, func() {
		if d.alarmed() {
			d.w.stats.Divergence.Raised++
		}
		then()
	})
}

// awaitRepair waits until the wrong data is gone and the alarm is disarmed. A node that restarts
// between the two leaves its alarm to the operator.
func (d *diverger) awaitRepair() {
	w, m, n := d.w, d.w.mover, d.victim
	stoppedIn := 0
	m.until(fmt.Sprintf("the repair of key %q on node %d", d.key, n.index), func() bool {
		if !n.down {
			if damaged, _ := n.core.Integrity.Damaged(); len(damaged) > 0 {
				stoppedIn = n.life
			}
		}
		return d.healthy()
	}, func() {
		if stoppedIn > 0 {
			w.stats.Divergence.Repaired++
		}
		alarmed := d.alarmed()
		m.until(fmt.Sprint("the end of the alarm of node ", n.index), func() bool { return n.life != stoppedIn || !d.alarmed() }, func() {
			if alarmed && n.life == stoppedIn {
				w.stats.Divergence.Disarmed++
			}
			d.victim, d.key = nil, nil
			m.next()
		})
	})
}

// blocksSnapshot keeps the wrong value from spreading, which could give it a majority. The victim
// hands the range over instead.
func (d *diverger) blocksSnapshot(n *simNode, rangeID uint64) bool {
	if d == nil || d.victim != n {
		return false
	}
	if desc := n.core.Ranges.Readers.Known(rangeID); desc == nil || !desc.Span().Contains(d.key) || !d.taints(n) {
		return false
	}
	n.after(0, func() { n.core.Ranges.Leaders.Transfer(rangeID, 0, func(error) {}) })
	return true
}

// serveHash runs a request of the check on the node that has got it.
func (n *simNode) serveHash(x *exchange, r *placementpb.HashReplicaRequest, out proto.Message) {
	hasher := &n.core.Integrity.Hasher
	n.tasks.group.Go(func(t *background.Task) {
		resp, err := hasher.Hash(t, r)
		x.answer(out, resp, err)
	})
}

// sent notes a request of the check. Every comparison that can blame a replica sends one.
func (d *diverger) sent(request proto.Message) {
	r, ok := request.(*placementpb.HashReplicaRequest)
	if d != nil && ok && d.victim != nil && (rangepb.Span{Start: r.Start, End: r.End}).Contains(d.key) {
		d.exposed[comparison{r.RangeId, r.Revision}] = d.victim
	}
}

// expects reports whether a logged error is a verdict of the check that the wrong value explains.
// Any other verdict fails the run, as every logged error does.
func (d *diverger) expects(message string, fields []zapcore.Field) bool {
	if d == nil {
		return false
	}
	var at comparison
	var blamed placementpb.NodeID
	for _, f := range fields {
		switch value := f.Interface.(type) {
		case placementpb.NodeID:
			blamed = value
		case *adminpb.RangeCheck:
			at = comparison{value.RangeId, value.Revision}
		}
		switch f.Key {
		case "range":
			at.rangeID = uint64(f.Integer)
		case "revision":
			at.revision = f.Integer
		}
	}
	switch victim := d.exposed[at]; {
	case victim == nil:
		return false
	case message == "replicas differ and no majority agrees; raising the CORRUPT alarm":
		d.accused[0] = true
	case message == "replica differs from the majority; stopping it" && uint64(blamed) == victim.id():
		d.accused[victim.id()], d.w.mover.corrupted[victim] = true, true
	default:
		return false
	}
	return true
}

// checkAlarms looks for alarms of nodes that no check has blamed.
func (d *diverger) checkAlarms(n *simNode) error {
	if d == nil {
		return nil
	}
	for _, id := range n.corruptMembers() {
		if !d.accused[id] {
			return fmt.Errorf("member %d is healthy and has a CORRUPT alarm", id)
		}
	}
	return nil
}
