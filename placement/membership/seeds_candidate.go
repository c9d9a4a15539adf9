package membership

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// roundsPerTimeout is how often a candidate asks within an election timeout.
	roundsPerTimeout = 4
	// incompatibleTimeouts is for how many election timeouts it accepts that only an upgrade would help.
	incompatibleTimeouts = 5
	// logInterval is the pause between two warnings while the reason for the wait stays the same.
	logInterval = 30 * time.Second
)

// CandidateConfig says what a node without data is looking for.
type CandidateConfig struct {
	JoinNode
	// JoinOnly forbids founding.
	JoinOnly bool
	// WasMember forbids it too: the node keeps data from a cluster, which no longer dials it.
	WasMember bool
	// Replicas is how many founders hold each range, at most.
	Replicas int
	// ChooseSeed names the backup from which a new cluster starts. It may be nil.
	ChooseSeed func(context.Context) ([]byte, error)
	// Promise is what an earlier process stored with StorePromise, or nil. StorePromise returns when
	// the promise is durable.
	Promise      *placementpb.JoinPromise
	StorePromise func(*placementpb.JoinPromise) error
	Now          func() time.Time
	Logger       *zap.Logger
}

// JoinTicket is a candidate's place in a cluster: what it needs to create its data directory.
type JoinTicket struct {
	ClusterID, NodeID uint64
	// Founding has Agreement for a founder, and Joined for any other member.
	Founding *placementpb.Founding
}

// Candidate is a node without data. It stores nothing but its promise. It is safe for concurrent use.
type Candidate struct {
	cfg CandidateConfig
	// ballot is that of the next attempt to found a cluster, or nil unless this is the first seed. It
	// belongs to Run.
	ballot *placementpb.JoinBallot

	witnesses *witnesses

	mu struct {
		sync.Mutex
		// quietSince is the last sign of an existing cluster, or the start. disturbed: there was one.
		quietSince time.Time
		disturbed  bool
		// confirmations counts the probes with Confirm.
		confirmations int
		// promise is immutable, and never nil.
		promise *placementpb.JoinPromise
		ticket  *JoinTicket
		reason  string
	}
}

// NewCandidate returns a candidate that has asked nobody yet. Its peer port must be open.
func NewCandidate(cfg CandidateConfig) *Candidate {
	c := &Candidate{cfg: cfg}
	c.witnesses = newWitnesses(c.joinTimeout())
	c.mu.quietSince, c.mu.reason = cfg.Now(), "asking the nodes of --join"
	c.mu.promise = &placementpb.JoinPromise{}
	// At other URLs the directory is not that of the node that promised.
	if p := cfg.Promise; p != nil && sameURLs(p.Node.GetPeerUrls(), cfg.Self.PeerUrls) {
		c.cfg.Self = proto.CloneOf(cfg.Self)
		c.cfg.Self.NodeId, c.mu.promise = p.Node.NodeId, p
	}
	if len(cfg.Seeds) > 0 && slices.Contains(cfg.Self.PeerUrls, cfg.Seeds[0]) {
		c.outbid(c.mu.promise.Promised)
	}
	return c
}

// Reason says what the candidate is waiting for.
func (c *Candidate) Reason() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.reason
}

// SawMember takes a sign of an existing cluster, such as a connection from one of its members.
func (c *Candidate) SawMember() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.quietSince, c.mu.disturbed = c.cfg.Now(), true
}

// DialledBy is SawMember for a member that has dialled one of its peers and reached this node.
func (c *Candidate) DialledBy(clusterID, nodeID uint64) {
	c.SawMember()
	c.witnesses.add(witness{clusterID, nodeID}, c.cfg.Now())
}

// Answer answers a probe.
func (c *Candidate) Answer(r *placementpb.JoinProbe) *placementpb.JoinStatus {
	if !c.cfg.trusts(r.Caller) {
		return &placementpb.JoinStatus{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.Confirm {
		c.mu.confirmations++
	}
	if r.Chosen != nil && c.mu.ticket == nil && proto.Equal(r.Chosen, c.mu.promise.Proposal) {
		if ticket, ok := c.seatIn(r.Chosen); ok && c.checkSeed(ticket) == nil {
			c.mu.ticket = &ticket
		}
	}
	s := c.cfg.status(r.Caller)
	s.Obstacle, s.Restores = c.obstacleLocked(), c.cfg.ChooseSeed != nil
	if r.Ballot != nil && s.Obstacle == "" {
		if err := c.promiseLocked(r.Ballot, r.Proposal); err != nil {
			s.Obstacle = err.Error()
		}
	}
	s.Promise = c.mu.promise
	if t := c.mu.ticket; t != nil && t.Founding.Agreement != nil {
		s.Agreed = t.Founding
	}
	return s
}

// answer is what one seed said in a round. It has a status or an error.
type answer struct {
	seed string
	*placementpb.JoinStatus
	err error
}

// round is the answers of all seeds other than this node.
type round struct {
	answers []answer
	// confirmations is the candidate's count before it asked.
	confirmations int
	began         time.Time
}

// waitError is a reason to ask again.
type waitError struct {
	error
	// incompatible: only an upgrade helps.
	incompatible bool
}

func waitf(format string, args ...any) error { return waitError{error: fmt.Errorf(format, args...)} }

// Run returns when the node has a place in a cluster. It waits for that without a limit, unless the
// releases do not match or ChooseSeed fails.
func (c *Candidate) Run(t *background.Task) (JoinTicket, error) {
	var logged string
	var loggedAt time.Time
	compatibleAt := t.Now()
	for {
		r := c.ask(t, &placementpb.JoinProbe{Ballot: c.ballot})
		ticket, err := c.decide(t, r)
		if ticket, err = c.take(r, ticket, err); err == nil {
			return ticket, nil
		}
		var wait waitError
		switch {
		case t.Stopped():
			return JoinTicket{}, t.Context().Err()
		case !errors.As(err, &wait):
			return JoinTicket{}, err
		case !wait.incompatible:
			compatibleAt = t.Now()
		case t.Now().Sub(compatibleAt) >= incompatibleTimeouts*c.cfg.ElectionTimeout:
			return JoinTicket{}, fmt.Errorf("--join: %w", wait.error)
		}
		c.mu.Lock()
		c.mu.reason = err.Error()
		c.mu.Unlock()
		if since := t.Now().Sub(loggedAt); since >= logInterval || logged != err.Error() && since >= c.cfg.ElectionTimeout {
			logged, loggedAt = err.Error(), t.Now()
			c.cfg.Logger.Warn("waiting to join or bootstrap a cluster", zap.String("reason", logged))
		}
		t.Sleep(c.cfg.ElectionTimeout / roundsPerTimeout)
	}
}

// take commits the candidate to the ticket that a round has led to, or returns the round's error. A
// ticket that the decider has sent meanwhile comes first. A founder's ticket is void if the candidate
// has since told another founder that it has no cluster.
func (c *Candidate) take(r round, ticket JoinTicket, err error) (JoinTicket, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.mu.ticket != nil:
	case err != nil:
		return JoinTicket{}, err
	case ticket.Founding.Agreement != nil && c.mu.confirmations != r.confirmations:
		return JoinTicket{}, waitf("another node is bootstrapping the cluster")
	default:
		c.mu.ticket = &ticket
	}
	c.mu.reason = "creating the data directory"
	return *c.mu.ticket, nil
}

// ask sends a probe to all other seeds at once.
func (c *Candidate) ask(t *background.Task, probe *placementpb.JoinProbe) round {
	probe.Caller = c.cfg.caller()
	c.mu.Lock()
	r := round{confirmations: c.mu.confirmations, began: t.Now()}
	c.mu.Unlock()
	for _, seed := range c.cfg.Seeds {
		if !slices.Contains(c.cfg.Self.PeerUrls, seed) {
			r.answers = append(r.answers, answer{seed: seed})
		}
	}
	if !t.Parallel(len(r.answers), func(t *background.Task, i int) {
		a := &r.answers[i]
		if a.JoinStatus, a.err = c.cfg.probe(t, []string{a.seed}, probe); a.err == nil && a.ClusterId != 0 && !c.isMeant(a) {
			a.JoinStatus, a.err = nil, fmt.Errorf("cluster %x answers, which does not know this URL; check DNS, and list advertised peer URLs in --join", a.ClusterId)
		}
	}) {
		return round{answers: []answer{{err: t.Context().Err()}}}
	}
	return r
}

// isMeant reports whether a member's cluster is the one that the seed names. A stale name may lead
// to another cluster that has the same token.
func (c *Candidate) isMeant(a *answer) bool {
	u, err := url.Parse(a.seed)
	if err != nil {
		return false
	}
	if _, err := netip.ParseAddr(u.Hostname()); err == nil || u.Hostname() == "localhost" || strings.HasPrefix(u.Scheme, "unix") {
		return true
	}
	return slices.Contains(a.Seeds, a.seed) ||
		slices.ContainsFunc(a.Members.GetNodes(), func(m *placementpb.Node) bool { return slices.Contains(m.PeerUrls, a.seed) })
}

func (c *Candidate) decide(t *background.Task, r round) (JoinTicket, error) {
	var members []answer
	for _, a := range r.answers {
		if a.GetClusterId() == 0 {
			continue
		}
		c.SawMember()
		if members = append(members, a); a.ClusterId != members[0].ClusterId {
			return JoinTicket{}, waitf("--join names members of two clusters: %x at %s, and %x at %s", members[0].ClusterId, members[0].seed, a.ClusterId, a.seed)
		}
	}
	for _, a := range r.answers {
		if ticket, ok := c.seatIn(a.GetAgreed()); ok { // Another founder has the agreement.
			return ticket, c.checkSeed(ticket)
		}
	}
	if len(members) > 0 {
		return c.join(t, members)
	}
	return c.found(t, r)
}

// joinTimeout allows for the member's two probes and two requests to the sequencer.
func (c *Candidate) joinTimeout() time.Duration { return 5 * c.cfg.probeTimeout() }

// join asks the members in turn, because some may be cut off or lack --accept-joins.
func (c *Candidate) join(t *background.Task, members []answer) (JoinTicket, error) {
	var refusals []string
	incompatible := true
	for _, m := range members {
		resp, err := c.askToJoin(t, m)
		if err == nil && resp.Refusal != "" {
			err = errors.New(resp.Refusal)
		}
		if err == nil {
			f := &placementpb.Founding{Joined: resp.Members}
			if err = (Founding{Founding: f}).Check(resp.NodeId); err == nil {
				return JoinTicket{ClusterID: m.ClusterId, NodeID: resp.NodeId, Founding: f}, nil
			}
		}
		incompatible = incompatible && resp.GetIncompatible()
		refusals = append(refusals, fmt.Sprintf("%s: %v", m.seed, err))
	}
	return JoinTicket{}, waitError{fmt.Errorf("cannot join cluster %x: %s", members[0].ClusterId, strings.Join(refusals, "; ")), incompatible}
}

// askToJoin asks one member for a place, unless that would replace a voter without enough witnesses.
func (c *Candidate) askToJoin(t *background.Task, member answer) (*placementpb.JoinResponse, error) {
	if err := c.witnesses.check(member.JoinStatus, c.cfg.Self.PeerUrls, c.cfg.Now()); err != nil {
		return nil, err
	}
	request := &placementpb.JoinRequest{Caller: c.cfg.caller(), ClusterId: member.ClusterId, MaxVersion: uint32(placementpb.MaxVersion)}
	return c.cfg.Network.Join(t, []string{member.seed}, request)
}
