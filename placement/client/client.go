// Package client is a node's end of the conversation with the sequencer S
// (revisions.md R3, R5, R6): it keeps the epoch and the session, subscribes,
// hands what S says to the ranges and to the consumer of cuts, and matches
// answers with questions. It drops what is of an older epoch or session: a node
// never turns back to an older S.
//
// It starts no goroutine and reads no clock: everything happens on the callers'
// goroutines.
package client

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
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

// Link is the way to S. *placement.Service is one.
type Link interface {
	// Receive sends a message. It may be lost, never doubled or overtaken by a
	// later one of the same caller. It may call Client.Deliver before it
	// returns.
	Receive(m *placementpb.ToSequencer)
	// Query answers at once, or says that it cannot.
	Query(nodeID, session, permit uint64, ranges []*placementpb.RangeEpoch, marks []int64) (revision, compacted int64, ok bool)
}

// Config says what a Client is made of; all but Incarnation, Refused, MaxCalls and
// LeasesExpired is required.
type Config struct {
	ClusterID, NodeID uint64
	// FirstSession must be above every session that this node ever used, over
	// restarts too; each client uses a few of those that follow.
	FirstSession uint64
	Link         Link
	// Incarnation is the node's: see placementpb.Node. Empty: S does not check it.
	Incarnation []byte
	// StoredVersion returns the cluster version to which the node's data directory is raised. nil: the highest.
	StoredVersion func() uint32
	// MetaReplica is this node's replica of the meta group, 0 if it has none. MetaTerm
	// returns the newest term that the replica has seen, before its vote in that term
	// leaves the node (R1). nil only without a replica.
	MetaReplica uint64
	MetaTerm    func() uint64
	// Refused says that S knows the node in another incarnation: no session will begin.
	// May be nil.
	Refused func()
	// Removed says that the node was removed from the cluster. May be nil.
	Removed func()
	// Outdated says that the cluster version is above placementpb.MaxVersion. If it is nil, Refused is called.
	Outdated func()
	// Unmigrated says that an earlier release runs the sequencer below placementpb.MinVersion, as 0.8.0
	// does at the start of a new cluster. No session begins until that rises. May be nil.
	Unmigrated func(placementpb.Version)
	// SessionReused says that the node has used its current session number before. If it is nil,
	// Refused is called.
	SessionReused func()
	// Range takes what S says of a range of this node: Registered, Grant,
	// Decided, Unlatch, Deactivated, Wake. Epoch and session are in m.
	Range func(rangeID uint64, m *placementpb.FromSequencer)
	// NewSession says that a session has begun: leaders of ranges register
	// (R3). The session's first cut was given to Cut before.
	NewSession func(epoch, session uint64)
	// Cut takes the cuts of the session, in order; First begins a new one.
	Cut func(c *placementpb.Cut)
	// LeasesExpired asks for the revoke of leases that have expired, together; S asks
	// again. May be nil.
	LeasesExpired func(leases []int64)
	// SplitOrdered passes on the planner's order to split a range. May be nil.
	SplitOrdered func(*placementpb.SplitOrder)
	// Heartbeat takes the heartbeats of the sequencer of an epoch, which the client answers. May be nil.
	Heartbeat func(epoch uint64, h *placementpb.Heartbeat)
	// Clock learns the cluster's time through the session. May be nil.
	Clock clusterClock
	// MaxCalls bounds the requests that wait for S. Default 100,000.
	MaxCalls int
}

// Validate names all problems of the configuration.
func (c *Config) Validate() error {
	var errs []error
	missing := func(name string, is bool) {
		if is {
			errs = append(errs, fmt.Errorf("placement client: %s is missing", name))
		}
	}
	missing("ClusterID", c.ClusterID == 0)
	missing("NodeID", c.NodeID == 0)
	missing("FirstSession", c.FirstSession == 0)
	missing("Link", c.Link == nil)
	missing("Range", c.Range == nil)
	missing("NewSession", c.NewSession == nil)
	missing("Cut", c.Cut == nil)
	missing("MetaTerm", c.MetaReplica != 0 && c.MetaTerm == nil)
	return errors.Join(errs...)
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
	// prober and recaller are the link, or nil if it lacks their methods.
	prober   Prober
	recaller Recaller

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
		// calls that wait: by number, in the order made.
		calls map[uint64]*call
		// txns finds the call of a transaction by its owner's number.
		txns map[owner]uint64
	}
}

// New returns a client that has not subscribed. Call Start when the link can
// deliver.
func New(cfg Config) (*Client, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg.MaxCalls = cmp.Or(cfg.MaxCalls, 100_000)
	c := &Client{cfg: cfg}
	c.prober, _ = cfg.Link.(Prober)
	c.recaller, _ = cfg.Link.(Recaller)
	c.mu.session = cfg.FirstSession - 1
	c.mu.calls = map[uint64]*call{}
	c.mu.txns = map[owner]uint64{}
	return c, nil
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
		c.cfg.Link.Receive(m)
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
			MaxVersion: uint32(placementpb.MaxVersion), StoredVersion: c.cfg.storedVersion(), Epoch: c.mu.epoch,
			RevokesLeases: c.cfg.LeasesExpired != nil, Incarnation: c.cfg.Incarnation, MetaReplica: c.cfg.MetaReplica}},
	}
	c.mu.Unlock()
	c.askTime(m)
	c.cfg.Link.Receive(m)
	for _, k := range failed {
		k.done(nil, ErrSessionOver)
	}
}

// handle takes a message of S that needs no more witnesses, in the order in which S sent them.
func (c *Client) handle(m *placementpb.FromSequencer) {
	if c.failsTermCheck(m) {
		// This node has no vote, or may have voted for another S before this one judged. The next session
		// begins with that one; what waits for an answer is asked again there, or dropped.
		return
	}
	c.mu.Lock()
	if c.mu.stopped || m.Epoch < c.mu.epoch {
		c.mu.Unlock()
		return
	}
	newer := m.Epoch > c.mu.epoch
	c.mu.epoch = m.Epoch
	current := m.Session == c.mu.session
	cut := m.GetCut()
	switch {
	case m.GetNode() != nil && m.GetNode().Id == 0:
		c.mu.Unlock()
		switch {
		case !current:
		case m.GetNode().Reason == placementpb.RefusalReason_REFUSAL_REASON_REMOVED_NODE:
			if c.cfg.Removed != nil {
				c.cfg.Removed()
			}
		case m.GetNode().Reason == placementpb.RefusalReason_REFUSAL_REASON_CLUSTER_VERSION && c.cfg.Outdated != nil:
			c.cfg.Outdated()
		case m.GetNode().Reason == placementpb.RefusalReason_REFUSAL_REASON_SESSION_REUSED && c.cfg.SessionReused != nil:
			c.cfg.SessionReused()
		case c.cfg.Refused != nil:
			c.cfg.Refused()
		}
		return
	case cut.GetFirst() && current && cut.ClusterVersion != nil && cut.ClusterVersion.Number() < placementpb.MinVersion:
		c.mu.Unlock()
		if c.cfg.Unmigrated != nil {
			c.cfg.Unmigrated(cut.ClusterVersion.Number())
		}
		return
	case cut.GetFirst() && current:
		c.mu.established = true
		c.unlockAndEstablish(m.Epoch, m.Session, cut)
		return
	case m.Dismissed && current && !newer:
		// S has answered all that had an effect.
		c.mu.dismissed = m.Session
		for _, k := range c.mu.calls {
			k.sent = false
		}
		c.unlockAndSubscribe()
		return
	case newer, m.Body == nil && (current || !c.mu.established):
		// Another S, or this one does not know the session.
		c.unlockAndSubscribe()
		return
	case current && !c.mu.established && cut.GetClusterVersion().Number() >= placementpb.MinVersion:
		// The version has risen since the first cut, which was dropped.
		c.unlockAndSubscribe()
		return
	case !current || !c.mu.established && m.GetFencePoll() == nil:
		c.mu.Unlock()
		return
	}
	var id uint64
	switch b := m.Body.(type) {
	case *placementpb.FromSequencer_Query:
		id = b.Query.Id
	case *placementpb.FromSequencer_Split:
		id = b.Split.Id
	case *placementpb.FromSequencer_Compact:
		id = b.Compact.Id
	case *placementpb.FromSequencer_Auth:
		id = b.Auth.Id
	case *placementpb.FromSequencer_Upgrade:
		id = b.Upgrade.Id
	case *placementpb.FromSequencer_Alarm:
		id = b.Alarm.Id
	case *placementpb.FromSequencer_Node:
		id = b.Node.Id
	case *placementpb.FromSequencer_Member:
		id = b.Member.Id
	case *placementpb.FromSequencer_Placement:
		id = b.Placement.Id
	case *placementpb.FromSequencer_Follow:
		id = b.Follow.Id
	case *placementpb.FromSequencer_Times:
		id = b.Times.Id
	case *placementpb.FromSequencer_Lease:
		id = b.Lease.Id
	case *placementpb.FromSequencer_Leases:
		id = b.Leases.Id
	case *placementpb.FromSequencer_Txn:
		o := owner{b.Txn.Owner.GetSession(), b.Txn.Owner.GetNumber()}
		id = c.mu.txns[o]
		delete(c.mu.txns, o)
	}
	k := c.mu.calls[id]
	delete(c.mu.calls, id)
	c.mu.Unlock()

	switch b := m.Body.(type) {
	case *placementpb.FromSequencer_Cut:
		c.cfg.Cut(b.Cut)
	case *placementpb.FromSequencer_Registered:
		c.cfg.Range(b.Registered.RangeId, m)
	case *placementpb.FromSequencer_Grant:
		c.cfg.Range(b.Grant.RangeId, m)
	case *placementpb.FromSequencer_Decided:
		c.cfg.Range(b.Decided.RangeId, m)
	case *placementpb.FromSequencer_Unlatch:
		c.cfg.Range(b.Unlatch.RangeId, m)
	case *placementpb.FromSequencer_Deactivated:
		c.cfg.Range(b.Deactivated.RangeId, m)
	case *placementpb.FromSequencer_ReplicaPoll:
		c.cfg.Range(b.ReplicaPoll.RangeId, m)
	case *placementpb.FromSequencer_MergePoll:
		c.cfg.Range(b.MergePoll.RangeId, m)
	case *placementpb.FromSequencer_FencePoll:
		c.cfg.Range(b.FencePoll.RangeId, m)
	case *placementpb.FromSequencer_Wake:
		c.cfg.Range(b.Wake.RangeId, m)
	case *placementpb.FromSequencer_LeaseExpired:
		if c.cfg.LeasesExpired != nil {
			c.cfg.LeasesExpired(b.LeaseExpired.Leases)
		}
	case *placementpb.FromSequencer_Heartbeat:
		if c.cfg.Heartbeat != nil {
			c.cfg.Heartbeat(m.Epoch, b.Heartbeat)
		}
		c.Send(&placementpb.ToSequencer{Session: m.Session, Body: &placementpb.ToSequencer_HeartbeatAck{HeartbeatAck: &placementpb.HeartbeatAck{}}})
	case *placementpb.FromSequencer_SplitOrder:
		if c.cfg.SplitOrdered != nil {
			c.cfg.SplitOrdered(b.SplitOrder)
		}
	default:
		if k != nil {
			k.done(m, nil)
		}
	}
}

// unlockAndEstablish begins the session: the directory first, then the leaders,
// then what waited.
func (c *Client) unlockAndEstablish(epoch, session uint64, first *placementpb.Cut) {
	c.mu.Unlock()
	c.cfg.Cut(first)
	c.cfg.NewSession(epoch, session)

	c.mu.Lock()
	if !c.mu.established || c.mu.session != session {
		c.mu.Unlock()
		return
	}
	var waiting []*call
	for _, k := range c.mu.calls {
		if !k.sent {
			waiting = append(waiting, k)
		}
	}
	slices.SortFunc(waiting, func(a, b *call) int { return cmp.Compare(a.id, b.id) })
	messages := make([]*placementpb.ToSequencer, len(waiting))
	for i, k := range waiting {
		messages[i] = c.sendLocked(k)
	}
	c.mu.Unlock()
	for i, m := range messages {
		c.transmit(waiting[i], m)
	}
}
