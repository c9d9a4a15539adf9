package simulation

import (
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// transfer is a snapshot on its way from one node to another, over their stream: chunk
// after chunk, each sent when the one before it has arrived.
type transfer struct {
	w        *world
	from, to *simNode
	// lives of both when it began: what belongs to others is dead.
	lives [2]int
	out   *host.OutgoingSnapshot
	in    *host.IncomingSnapshot // nil before the first chunk has arrived
	// call is the number under which the sender hears that the connection broke.
	call  int
	ended bool
	// chunks is how many the receiver has taken.
	chunks int
	// paced is how long it has waited for the world's snapshot rate.
	paced time.Duration
	// declined is when the receiver rejected its descriptor because another replica has its keys, or 0.
	declined time.Duration
}

// Snapshots are small here, so their chunks are, too. Where faults are allowed, one of
// cutRate first chunks of rows is the last to arrive. Later ones are so more rarely.
const (
	minChunkBytes = 64
	cutRate       = 12
)

var errDown = errors.New("simulation: the node is down")

// sendSnapshot carries a snapshot for a node's group (node.Peers).
func (n *simNode) sendSnapshot(o *host.OutgoingSnapshot) {
	w := n.w
	to := n.nodeOf(o.Group, o.Replica)
	if w.opt.Plant == TruncatedForGood || to < 0 || w.diverger.blocksSnapshot(n, o.Group) {
		w.time.after(0, func() { o.Done(errDown) })
		return
	}
	t := &transfer{w: w, from: n, to: w.nodes[to], out: o}
	t.lives = [2]int{n.life, t.to.life}
	o.ChunkBytes = minChunkBytes << w.rng.IntN(5) * (1 + w.opt.Ballast/20)
	if w.snapshotPause > 0 {
		o.ChunkBytes = minChunkBytes
	}
	o.OnGiveUp(func() { w.time.after(0, func() { t.end(errBroken) }) })
	w.stats.Snapshots++
	w.aimer.copying(n, o.Group)
	if len(w.clients) > 0 { // a script may count those that have ended
		n.transfers = slices.DeleteFunc(n.transfers, func(t *transfer) bool { return t.ended })
	}
	n.transfers = append(n.transfers, t)
	// A worker is in the middle of its round.
	w.time.after(0, func() {
		if !t.alive() || !w.stream(n.index, t.to.index).up {
			t.end(errBroken)
			return
		}
		if t.to.handicap == untrusted {
			t.end(untrustedError{})
			return
		}
		p := n.peers
		p.lastCall++
		t.call = p.lastCall
		p.calls[t.call] = &remoteCall{t.to.index, func() { t.end(errBroken) }}
		t.next()
	})
}

// alive says that both nodes are in the life in which the transfer began.
func (t *transfer) alive() bool {
	return !t.ended && t.lives == [2]int{t.from.life, t.to.life} && !t.from.down && !t.to.down
}

const (
	// maxSnapshotTime bounds what the snapshot rate adds to one transfer during an outage. Other phases
	// are too short for more than a tenth of it.
	maxSnapshotTime = 10 * time.Second
	// pacedSlowdown is how many times longer a snapshot takes that is not urgent.
	pacedSlowdown = 8
)

// nextAfterPause sends the next chunk when the world's snapshot rate, or a script's pause, allows it.
func (t *transfer) nextAfterPause() {
	w, pause := t.w, t.w.snapshotPause
	if rate := w.opt.SnapshotRate; rate > 0 && t.alive() && (w.playing || w.outage != nil) {
		limit := maxSnapshotTime
		if w.playing {
			limit /= 10
		}
		if pause = time.Duration(t.out.ChunkBytes) * time.Second / time.Duration(rate); !t.out.IsUrgent() {
			pause *= pacedSlowdown
		}
		pause = max(0, min(pause, electionTimeout/2, limit-t.paced))
		t.paced += pause
	}
	if pause > 0 && t.out.Group != durable.MetaGroupID {
		w.time.after(pause, t.next)
		return
	}
	t.next()
}

// next sends the next chunk.
func (t *transfer) next() {
	if !t.alive() {
		return
	}
	chunk, last, err := t.out.Next(nil)
	if err != nil {
		t.end(err)
		return
	}
	s := t.w.stream(t.from.index, t.to.index)
	s.send(t.from.index, func() {
		if !t.alive() || t.to.handicap == swallowsSnapshots {
			return
		}
		if err := t.take(chunk); err != nil {
			if errors.As(err, new(*snapshot.HeldError)) {
				t.declined = t.w.time.now
			}
			t.giveUp()
			t.answer(err)
			return
		}
		t.chunks++
		if !last {
			// The first chunk is the header.
			if t.chunks > 1 && t.w.crashing() && t.w.rng.IntN(cutRate*t.chunks/2) == 0 {
				t.w.failedIf(t.cutOff())
				return
			}
			s.send(t.to.index, t.nextAfterPause)
			return
		}
		in := t.in
		t.in = nil // it is the node's now
		in.Received(func(err error) {
			if err == nil {
				t.w.stats.Taken++
			}
			t.answer(err)
		})
	})
}

// answer sends the receiver's result. An error arrives as text, as it does over gRPC.
func (t *transfer) answer(err error) {
	if err != nil {
		err = errors.New(err.Error())
	}
	t.w.stream(t.from.index, t.to.index).send(t.to.index, func() { t.end(err) })
}

// cutOff ends a transfer of which some rows have arrived: one of the nodes crashes, their
// connection breaks, or the transfer alone fails.
func (t *transfer) cutOff() error {
	w := t.w
	w.stats.CutOff++
	switch w.rng.IntN(4) {
	case 0:
		w.stats.Crashes++
		return t.from.crash()
	case 1:
		w.stats.Crashes++
		return t.to.crash()
	case 2:
		w.stream(t.from.index, t.to.index).breakOff()
	default:
		t.end(errBroken)
	}
	return nil
}

// fallSilent ends the transfer for its sender alone. The receiver keeps what it has until a later
// leader's snapshot supersedes it, or until giveUp.
func (t *transfer) fallSilent() {
	in := t.in
	t.in = nil
	t.end(errBroken)
	t.in = in
}

// take gives a chunk to the receiver.
func (t *transfer) take(chunk []byte) (err error) {
	if t.to.handicap == refusesSnapshots {
		return syscall.ENOSPC
	}
	if t.in == nil {
		if t.in, err = t.to.core.Ranges.Snapshots.Take(); err != nil {
			return err
		}
		t.in.SortBytes = 16 * t.out.ChunkBytes // so that some indexes are sorted in files and ingested
		t.in.PrefersPatch = t.w.opt.thresholds != nil && t.w.opt.thresholds.patches
		t.in.Superseded = func() {
			t.w.time.after(0, func() {
				if t.in != nil { // otherwise it has arrived in full
					t.giveUp()
					t.end(errBroken)
				}
			})
		}
	}
	if t.out.IsUrgent() {
		t.in.Expedite()
	}
	return t.in.Take(chunk)
}

// giveUp has the receiver drop what it has.
func (t *transfer) giveUp() {
	if t.in != nil && t.to.life == t.lives[1] && !t.to.down {
		t.in.Abort()
	}
	t.in = nil
}

// end tells the sender what became of it.
func (t *transfer) end(err error) {
	if t.ended {
		return
	}
	t.giveUp()
	t.ended = true
	if t.from.life != t.lives[0] {
		return // endTransfers has closed it
	}
	delete(t.from.peers.calls, t.call)
	if t.from.down {
		err = errDown
	}
	t.out.Done(err)
}

// endTransfers closes what the node was sending, as a process does that ends. The receivers
// drop what they have.
func (n *simNode) endTransfers() {
	for _, t := range n.transfers {
		if !t.ended {
			t.giveUp()
			t.ended = true
			t.out.Done(errDown)
		}
	}
	n.transfers = nil
}

// background does what blocks, some time later: the node may crash in the middle of it.
func (n *simNode) background(f func()) {
	w, life := n.w, n.life
	w.time.after(w.upTo(20*time.Millisecond), func() {
		w.whenUp(n.index, func() {
			if n.life != life || n.down {
				return
			}
			// What an installation would have flushed, it would by a goroutine of the engine.
			if err := n.core.DB.Flush(); err != nil {
				w.failed(err)
			}
			if w.crashing() && w.rng.IntN(5) == 0 {
				n.disk.crashWithin(1 + w.rng.IntN(12))
			}
			w.failedIf(w.mover.erasing(n, func() error { return n.installing(f) }))
			if n.disk.crashedWithin() {
				w.stats.InstallCrashes++
				if err := n.crash(); err != nil {
					w.failed(err)
				}
			}
		})
	})
}
