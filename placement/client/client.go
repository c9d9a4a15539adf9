// Package client is a node's end of the conversation with the sequencer S (revisions.md R3, R5, R6). [Client] keeps
// the epoch and the session, hands what S says to the ranges and to the consumer of cuts, and matches answers with
// questions. It starts no goroutine and reads no clock. Package remote carries the conversation over gRPC.
// alarm.go has the node's copy of the alarms, contact.go tracks whether S answers, and retry.go repeats a request
// while none serves.
//
// The package must never turn back to an older S, block a sender, or repeat a request that is not idempotent.
package client

import (
	"cmp"
	"errors"
	"sync"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Errors of calls; no answer will come for them.
var (
	// ErrSessionOver: the session with S ended after the request was sent; a
	// transaction, split, compaction or change of authentication may have been decided or may yet be.
	// Queries are not failed with it: they are asked again.
	ErrSessionOver = errors.New("placement client: session with the sequencer is over; the fate of the request is unknown")
	// ErrOverloaded: too many requests wait for S; this one was not sent.
	ErrOverloaded = errors.New("placement client: too many requests wait for the sequencer")
	// ErrWithdrawn: the caller withdrew the request.
	ErrWithdrawn = errors.New("placement client: request withdrawn")
	// ErrStopped: the client was stopped. What was sent before may be decided.
	ErrStopped = errors.New("placement client: stopped")
)

// Link is the way to S.
type Link interface {
	// Send sends a message. It may be lost, never doubled or overtaken by a later one of the same caller.
	// Send may call Client.Deliver before it returns. recall is nil unless the message waits in a queue.
	// It then reports whether it kept the message from being sent, and must not block or call the client.
	Send(m *placementpb.ToSequencer) (recall func() bool)
	// Probe sends a Probe to another voter of the meta group. It may be lost, or replaced by a later
	// one before it leaves. It must not block.
	Probe(nodeID uint64, m *placementpb.ToSequencer)
	// Query answers at once, or says that it cannot.
	Query(nodeID, session, permit uint64, ranges []*placementpb.RangeEpoch, marks []int64) (revision, compacted int64, ok bool)
}

// Config says what a Client is made of. All functions and interfaces are required.
type Config struct {
	ClusterID, NodeID uint64
	// FirstSession must be above every session that this node ever used, over
	// restarts too; each client uses a few of those that follow.
	FirstSession uint64
	Link         Link
	// Clock learns the cluster's time through the session.
	Clock clusterClock
	// Incarnation is a member's: see placementpb.Node. A standalone proxy has none, and revokes no expired leases.
	Incarnation []byte
	// MetaReplica is this node's replica of the meta group, 0 if it has none. If it has one, MetaTerm returns the
	// newest term that the replica has seen, before its vote in that term leaves the node (R1).
	MetaReplica uint64
	MetaTerm    func() uint64

	// Refused says why S gives the node no session: OTHER_INCARNATION, REMOVED_NODE, SESSION_REUSED, or
	// CLUSTER_VERSION if that is above placementpb.MaxVersion.
	Refused func(placementpb.RefusalReason)
	// Cut takes the cuts of the session, in order; First begins a new one.
	Cut func(c *placementpb.Cut)
	// NewSession says that a session has begun: leaders of ranges register
	// (R3). The session's first cut was given to Cut before.
	NewSession func(epoch, session uint64)
	// Range takes what S says of a range of this node. Epoch and session are in m.
	Range func(rangeID uint64, m *placementpb.FromSequencer)
	// LeasesExpired asks for the revoke of leases that have expired, together; S asks again.
	LeasesExpired func(leases []int64)
	// SplitOrdered passes on the planner's order to split a range.
	SplitOrdered func(*placementpb.SplitOrder)
	// Heartbeat takes the heartbeats of the sequencer of an epoch, which the client answers.
	Heartbeat func(epoch uint64, h *placementpb.Heartbeat)

	// MaxCalls bounds the requests that wait for S. Default 100,000.
	MaxCalls int
}

// Client is a node's end. Its methods are safe for concurrent use, except that
// Deliver is called by one goroutine at a time. Callbacks run without its lock,
// on the goroutine that made the call or that delivers the answer, exactly
// once; they may call the client and must not block.
//
// Every request returns a function that withdraws it. A caller that stops waiting must call
// it, or the request is sent whenever a sequencer is reached, however late that is.
type Client struct {
	cfg Config

	mu struct {
		sync.Mutex
		// epoch is the highest e seen.
		epoch   uint64
		session uint64
		// established: the first cut of the session is here.
		established bool
		stopped     bool
		lastID      uint64
		lastOwner   uint64
		lastProbe   uint64
		quorum      quorum
		// dismissed is the last session that S ended for a hand-over, 0 for none.
		dismissed uint64
		// calls are those that wait.
		calls map[callKey]*call
	}
}

// New returns a client that has not subscribed. Call Start when the link can
// deliver.
func New(cfg Config) *Client {
	cfg.MaxCalls = cmp.Or(cfg.MaxCalls, 100_000)
	c := &Client{cfg: cfg}
	c.mu.session = cfg.FirstSession - 1
	c.mu.calls = map[callKey]*call{}
	return c
}

// Start subscribes. It is also what to call when the link was broken: it begins
// a new session.
func (c *Client) Start() {
	c.mu.Lock()
	c.unlockAndSubscribe()
}

// Stop fails all calls, now and later.
func (c *Client) Stop() {
	c.mu.Lock()
	c.mu.stopped, c.mu.established = true, false
	failed := c.takeCallsLocked(func(*call) bool { return true })
	c.mu.Unlock()
	for _, k := range failed {
		k.done(nil, ErrStopped)
	}
}

// Session returns the epoch and session, ok while they are established. A session that S
// has ended for a hand-over counts until the node hears of what follows it: its last grants
// may still lie in the inboxes of ranges, and to drop them would leave a gap (R2).
func (c *Client) Session() (epoch, session uint64, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d := c.mu.dismissed; d != 0 && d+1 == c.mu.session && !c.mu.established && !c.mu.stopped {
		return c.mu.epoch, d, true
	}
	return c.mu.epoch, c.mu.session, c.mu.established
}

// Send sends a message of a range's leader: Register, GrantRequest, TxnAbort,
// Report, Deactivate. A session in it is kept, so that what was meant for an
// older one is not taken for the current; 0 means the current. Without a
// session the message is dropped: leaders register when the next begins.
func (c *Client) Send(m *placementpb.ToSequencer) {
	c.mu.Lock()
	m.ClusterId, m.NodeId = c.cfg.ClusterID, c.cfg.NodeID
	if m.Session == 0 {
		m.Session = c.mu.session
	}
	ok := (c.mu.established || m.GetFenceReport() != nil) && m.Session == c.mu.session
	c.mu.Unlock()
	if ok {
		c.probe(m)
		c.cfg.Link.Send(m)
	}
}

// unlockAndSubscribe begins a new session: what was asked in the old one gets
// no answer any more.
func (c *Client) unlockAndSubscribe() {
	if c.mu.stopped {
		c.mu.Unlock()
		return
	}
	c.mu.session++
	c.mu.established, c.mu.quorum = false, quorum{}
	failed := c.takeCallsLocked(func(k *call) bool { return k.withdrawn || k.sent && !k.again })
	for _, k := range c.mu.calls {
		k.sent = false
	}
	m := &placementpb.ToSequencer{
		ClusterId: c.cfg.ClusterID, NodeId: c.cfg.NodeID, Session: c.mu.session,
		Body: &placementpb.ToSequencer_Subscribe{Subscribe: &placementpb.Subscribe{
			MaxVersion: uint32(placementpb.MaxVersion), Epoch: c.mu.epoch,
			RevokesLeases: len(c.cfg.Incarnation) > 0, Incarnation: c.cfg.Incarnation, MetaReplica: c.cfg.MetaReplica}},
	}
	c.mu.Unlock()
	c.askTime(m)
	c.cfg.Link.Send(m)
	for _, k := range failed {
		k.done(nil, ErrSessionOver)
	}
}
