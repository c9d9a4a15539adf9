// Package remote is the ranges of a cluster as the router of one node asks them: those
// with a replica on this node directly, the others as messages to the nodes that have one
// (rangepb.Ranges over a Peer). It knows which node answered last and which led last, tries
// the others when one does not answer, and never asks twice for what may have been
// applied.
//
// A proxy without data has no ranges of its own, and everything goes this way.
//
// Routing is driven by callbacks and takes time from Config.After, so the simulation runs it on
// one thread. Only reads block, on their caller's goroutine.
package remote

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/background/beat"
	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Local is the ranges of this node: range/host. See router.Ranges.
type Local interface {
	Write(rangeID, epoch uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer))
	Latch(rangeID, epoch uint64, owner *placementpb.TxnID, spans []mvcc.Access, done func(rangepb.LatchAnswer))
	Unlatch(rangeID uint64, owner *placementpb.TxnID)
	Await(rangeID, epoch uint64, rev int64, done func(error))
	View(rev int64, pieces []rangepb.Piece) (mvcc.OpenView, error)
	HashVersions(rev, compacted int64, pieces []rangepb.Piece, h *mvcc.Hasher) error
	HalfKey(rangepb.Piece) ([]byte, error)
	LeaseKeys(lease int64, piece rangepb.Piece, limit int) (keys [][]byte, next []byte, err error)
	PrepareSplit(key []byte)
	Nudge(rangeID uint64)
	Wake(rangeID uint64)
	// Leader returns the replica that leads the range as far as the replica here knows, 0
	// if it knows of none.
	Leader(rangeID uint64) (replicaID uint64)
	// Have reports whether the installed replicas hold all keys of a span. It does no I/O.
	Have(rangepb.Span) bool
	// Check makes the checks of View without opening one.
	Check(pieces []rangepb.Piece) error
}

// Config says what Ranges is made of. All fields without a default are required.
type Config struct {
	ClusterID, NodeID uint64
	// Local has the ranges with a replica on this node. nil: there are none.
	Local Local
	// The next three are called only with Local. Transfer has the replica of this node, if it leads a
	// range, hand it over to another node. Deposit gives it a deposit.
	Transfer func(rangeID, node uint64, done func(error))
	Deposit  func(m *rangepb.DepositRequest, done func(error))
	// RetryReads fails the reads that wait for the local replica of a range, so that they are routed again.
	// It follows, without a lock, when a range stops being here: reads may wait for a replica that a
	// split was to create, and nothing else would end that wait.
	RetryReads func(rangeID uint64)
	// Descriptor returns the newest descriptor of a range that is known here, or nil.
	Descriptor func(rangeID uint64) *rangepb.RangeDescriptor
	// Home returns the sequencer's node, or 0. Leaders are elected there first.
	Home func() uint64
	// Prefers reports whether the rule of a key wants a node to lead.
	Prefers func(key []byte, nodeID uint64) bool
	// Lookup returns the descriptor of the range that holds a key.
	Lookup func(key []byte) *rangepb.RangeDescriptor
	// Conn returns the gRPC connection to a node. It does not block; the error says why there
	// is none now. Not needed with Dial.
	Conn func(nodeID uint64) (grpc.ClientConnInterface, error)
	// Pacer gives the senders on those connections their turns.
	Pacer *batching.Pacer
	// Dial returns a new way to a node. It does not block. nil: gRPC over Conn.
	Dial func(nodeID uint64) Peer
	// After calls f once, d from now, unless stopped before.
	After func(d time.Duration, f func()) (stop func())
	// Sequential has a read ask for its parts one by one, without goroutines.
	Sequential bool
	// ChunkBytes bounds the rows of one answer, except that a row is never cut. 0: as the
	// nodes have it, 1 MiB.
	ChunkBytes uint32
	// ReadTimeout bounds one message of a read: a node that does not answer it is passed
	// over. 0: 3 s.
	ReadTimeout time.Duration
	// CallTimeout bounds a write or a latch at a node that does not answer. 0:
	// 2 min; connections that are broken end earlier.
	CallTimeout time.Duration
	// ReplacedAfter is how long a node has to answer a write or a latch once the replica here
	// follows another leader: an election timeout. A node whose disk stands still answers pings,
	// but not these. 0: 1 s.
	ReplacedAfter time.Duration
	// Congested reports whether this node's link has had a queue lately. ReplacedAfter is then
	// longer for a write, because it may not have left yet.
	Congested func() bool
	// LostAfter is how long one replica has to resolve a revision, or to be woken, before the
	// next one is asked. 0: 1 s.
	LostAfter time.Duration
	// SilentAfter is how long a node may leave a ping unanswered before all calls to it fail:
	// an election timeout, after which others lead its ranges. 0: nodes are not pinged.
	SilentAfter time.Duration
	// Received returns a count that grows with the Raft messages from a node, which spare it pings.
	Received func(nodeID uint64) uint64
	// Grid aligns the pings with the node's other periodic work.
	Grid beat.Grid
	// Slack returns what is left of the time allowed for a large write, whose copies can pause a
	// whole process. A ping may take that much longer. It must not block.
	Slack func() time.Duration
}

// Ranges is the ranges of the cluster. All methods are safe for concurrent use.
type Ranges struct {
	cfg Config
	places
	contacts contacts
	// nudging has a nudgeID for each nudge that has no answer yet.
	nudging sync.Map
	// ctx ends with Close.
	ctx   context.Context
	close context.CancelFunc
	// calls are the goroutines that wait for answers.
	calls sync.WaitGroup

	mu struct {
		sync.Mutex
		closed bool
		known  map[uint64]*known
		// latching are the latches that are asked for and not answered.
		latching map[latchID]*leaderSearch
	}
}

// known is what was learned of a range from answers. Guarded by Ranges.mu.
type known struct {
	// giver has given this server a latch in giverTerm, and no other in a later one. It may be nil.
	giver     endpoint
	giverTerm uint64
	// leader and reader are the nodes that led and answered reads last, 0: not known.
	leader, reader uint64
	// The replica on reader has an epoch at or above this one, and has resolved resolved.
	epoch    uint64
	resolved int64
	// slow are the nodes that have left a request for the leader unanswered, the latest last. They
	// are asked after the others. The slice is replaced, never changed.
	slow []uint64
}

// maxKnown bounds what is known: beyond, all is learned again.
const maxKnown = 1 << 18

// New returns the ranges of a cluster. Close ends the calls that wait.
func New(cfg Config) *Ranges {
	cfg.ReadTimeout = cmp.Or(cfg.ReadTimeout, 3*time.Second)
	cfg.CallTimeout = cmp.Or(cfg.CallTimeout, 2*time.Minute)
	cfg.ReplacedAfter = cmp.Or(cfg.ReplacedAfter, time.Second)
	cfg.LostAfter = cmp.Or(cfg.LostAfter, time.Second)
	r := &Ranges{cfg: cfg}
	if cfg.Dial == nil {
		r.cfg.Dial = r.dialGRPC
	}
	r.ctx, r.close = context.WithCancel(context.Background())
	r.places.open(&r.cfg)
	r.contacts.r, r.contacts.byNode = r, make(map[uint64]*contact)
	r.mu.known = make(map[uint64]*known)
	r.mu.latching = make(map[latchID]*leaderSearch)
	return r
}

// Cut takes a cut of the node's subscription, before the router does.
func (r *Ranges) Cut(c *placementpb.Cut) {
	r.places.cut(c)
	if c.Nodes != nil {
		r.contacts.setMembers(c.Nodes.Nodes, c.First)
	}
}

// Close fails what waits, and what is asked later, and waits until that is told.
func (r *Ranges) Close() {
	r.mu.Lock()
	r.mu.closed = true
	r.mu.Unlock()
	r.close()
	r.contacts.close()
	r.calls.Wait()
}

// spawn runs a call on a goroutine of its own, unless Close was called.
func (r *Ranges) spawn(f func()) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.closed {
		return false
	}
	r.calls.Go(f)
	return true
}

// knownLocked returns what is known of a range.
func (r *Ranges) knownLocked(rangeID uint64) *known {
	k := r.mu.known[rangeID]
	if k == nil {
		if len(r.mu.known) >= maxKnown {
			clear(r.mu.known)
		}
		k = &known{}
		r.mu.known[rangeID] = k
	}
	return k
}

// learnResolved notes what the replica on a node has resolved.
func (r *Ranges) learnResolved(rangeID, node, epoch uint64, resolved int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.knownLocked(rangeID)
	if k.reader != node {
		k.reader, k.epoch, k.resolved = node, 0, 0
	}
	k.epoch, k.resolved = max(k.epoch, epoch), max(k.resolved, resolved)
}

// passOver has reads of a range begin with the node that has the next id. The order of nodes would
// not do: it begins with the current reader, so two failed nodes would pass the reads to each other.
func (r *Ranges) passOver(rangeID, node uint64) {
	nodes := r.nodes(rangeID, false)
	slices.Sort(nodes)
	i := slices.Index(nodes, node)
	if i < 0 || len(nodes) < 2 {
		return
	}
	r.learnResolved(rangeID, nodes[(i+1)%len(nodes)], 0, 0)
}

// learnLeader notes which node led, 0 if the one that did does not any more.
func (r *Ranges) learnLeader(rangeID, node uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.knownLocked(rangeID)
	if k.leader = node; slices.Contains(k.slow, node) {
		k.slow = without(k.slow, node)
	}
}

// passOverLeader has requests for the leader of a range begin with another node, which leads by now
// or says who does.
func (r *Ranges) passOverLeader(rangeID, node uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.knownLocked(rangeID)
	if k.leader == node {
		k.leader = 0
	}
	k.slow = append(without(k.slow, node), node)
}

func without(nodes []uint64, node uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(nodes), func(id uint64) bool { return id == node })
}

// knownOf returns a copy of what is known of a range.
func (r *Ranges) knownOf(rangeID uint64) known {
	r.mu.Lock()
	defer r.mu.Unlock()
	if k := r.mu.known[rangeID]; k != nil {
		return *k
	}
	return known{}
}

// has reports whether the replica that reads go to has resolved a revision.
func (r *Ranges) has(rangeID, epoch uint64, rev int64) bool {
	k := r.knownOf(rangeID)
	return k.reader != 0 && k.epoch >= epoch && k.resolved >= rev
}

// nodes returns the nodes to ask, in order: the one that is known first. Then come, for
// reads, this node and the others as the descriptor has them, but a less busy one first; for the leader, the replicas
// in the turns in which they stand for election (rangepb.RangeDescriptor.Turn), for the
// range may sleep, and the one whose turn it is wakes it at once.
func (r *Ranges) nodes(rangeID uint64, leader bool) []uint64 {
	d := r.cfg.Descriptor(rangeID)
	if d == nil {
		return nil
	}
	if leader {
		return r.inTurns(d)
	}
	first := r.knownOf(rangeID).reader
	out := make([]uint64, 0, len(d.Replicas))
	for _, x := range d.Replicas {
		switch id := x.GetNodeId(); {
		case id == r.cfg.NodeID && !r.IsHere(rangeID):
		case id == first, id == r.cfg.NodeID && (len(out) == 0 || out[0] != first):
			out = append([]uint64{id}, out...)
		default:
			out = append(out, id)
		}
	}
	if len(out) > 1 {
		if i := slices.Index(out, r.lessBusy(rangeID, out[0], headStart)); i > 0 {
			out[0], out[i] = out[i], out[0]
		}
	}
	return out
}

// leader returns the node that is asked first for what only a range's leader takes: the one
// that the replica here follows, or else the first of nodes; 0 if the range is not known.
func (r *Ranges) leader(rangeID uint64) uint64 {
	if node := r.followed(rangeID); node != 0 {
		return node
	}
	if nodes := r.nodes(rangeID, true); len(nodes) > 0 {
		return nodes[0]
	}
	return 0
}

// inTurns returns the nodes of a range's replicas: the one that leads as far as the replica
// here knows, or else the one that led last, then the others in their turns, the preferred voters
// first and the slow ones last.
func (r *Ranges) inTurns(d *rangepb.RangeDescriptor) []uint64 {
	first := r.followed(d.RangeId)
	var slow []uint64
	if first == 0 {
		k := r.knownOf(d.RangeId)
		first, slow = k.leader, k.slow
	}
	out, home := make([]uint64, len(d.Replicas)), r.cfg.Home()
	for i, x := range d.Replicas {
		out[d.TurnAfter(home, i)] = x.GetNodeId()
	}
	ahead := 0
	for i, node := range out {
		if d.HasVoterOn(node) && r.cfg.Prefers(d.Start, node) {
			copy(out[ahead+1:i+1], out[ahead:i])
			out[ahead] = node
			ahead++
		}
	}
	if len(slow) > 0 {
		slices.SortStableFunc(out, func(a, b uint64) int { return slices.Index(slow, a) - slices.Index(slow, b) })
	}
	if i := slices.Index(out, first); i > 0 {
		copy(out[1:i+1], out[:i])
		out[0] = first
	}
	return out
}

// followed returns the node of the leader that the replica here knows of, 0 if it knows
// none or there is no replica here. It hears of a new leader also when the old one's node
// says nothing any more.
func (r *Ranges) followed(rangeID uint64) uint64 {
	if r.cfg.Local == nil {
		return 0
	}
	return r.nodeOf(rangeID, r.cfg.Local.Leader(rangeID))
}

// nodeOf returns the node of a replica, 0 if it is not known.
func (r *Ranges) nodeOf(rangeID, replicaID uint64) uint64 {
	if replicaID == 0 {
		return 0
	}
	return r.cfg.Descriptor(rangeID).Replica(replicaID).GetNodeId()
}

// gone is the error of a range that nobody can be asked for: it is looked up again.
func gone(rangeID uint64) error { return &rangepb.Error{Kind: rangepb.Stale, RangeID: rangeID} }

// isDamaged reports whether a node has said that it does not serve a range for damage. It has
// done nothing then.
func isDamaged(err error) bool {
	return isKind(err, rangepb.Damaged) || isKind(err, rangepb.Corrupt)
}

// hasNoData reports whether a node has answered that it has no replica of a range. A replica that
// finds the epoch stale sends its descriptors instead.
func hasNoData(err error) bool {
	re, ok := errors.AsType[*rangepb.Error](err)
	return ok && re.Kind == rangepb.Stale && len(re.Descriptors) == 0
}

// failed is the error of a range whose replicas could not be asked, or did not serve.
func failed(kind rangepb.ErrorKind, rangeID uint64, err error) error {
	return &rangepb.Error{Kind: kind, RangeID: rangeID, Err: err}
}
