package membership

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// DiscoveryConfig says where a standalone proxy looks for its cluster.
type DiscoveryConfig struct {
	// Seeds are the peer URLs of --join.
	Seeds []string
	Ask   Ask
	// AskMember is Ask on the connection to a known member.
	AskMember func(t *background.Task, nodeID uint64) (*placementpb.MemberDescription, error)

	Heartbeat, ElectionTimeout time.Duration
	Logger                     *zap.Logger
}

// FoundCluster is the cluster that a proxy has joined.
type FoundCluster struct {
	cfg    DiscoveryConfig
	member atomic.Pointer[placementpb.MemberDescription]

	// These belong to the task of Start.
	report      searchReport
	replacement replacement
}

// Find asks the seeds until one describes a cluster that accepts proxies, or all refuse this one for a risk.
func Find(t *background.Task, cfg DiscoveryConfig) (*FoundCluster, error) {
	deadline := t.Now().Add(searchTimeouts * cfg.ElectionTimeout)
	answers := cfg.Ask.Search(t, cfg.seeds(), cfg.Heartbeat, func(Answer) bool { return t.Now().Before(deadline) }, func(answers []Answer) bool {
		best, err := choose(answers)
		return !slices.ContainsFunc(answers, func(a Answer) bool { return a.Asks == 0 }) && (err != nil || acceptsProxies(best))
	})
	best, err := choose(answers)
	switch err = cmp.Or(t.Context().Err(), err); {
	case err != nil:
		return nil, err
	case best == nil:
		return nil, fmt.Errorf("no member answers at --join; check that it names peer URLs, that the --peer-* TLS flags match the "+
			"cluster's, and that a single node runs with --accept-proxies:\n%w", failures(answers))
	case !acceptsProxies(best):
		return nil, ErrProxyVersion
	}
	if err := failures(answers); err != nil {
		cfg.Logger.Warn("some URLs of --join do not answer", zap.Error(err))
	}
	c := &FoundCluster{cfg: cfg, report: searchReport{log: cfg.Logger}}
	c.member.Store(best)
	return c, nil
}

// seeds returns each seed as a target of its own.
func (c DiscoveryConfig) seeds() [][]string { return slices.Collect(slices.Chunk(c.Seeds, 1)) }

// choose returns the description with the highest cluster version, or nil. It fails if asking again would not help.
func choose(answers []Answer) (best *placementpb.MemberDescription, err error) {
	refused := len(answers) > 0
	for _, a := range answers {
		refused = refused && risk.Refused(a.Err) != nil
		switch {
		case a.MemberDescription == nil:
		case best != nil && a.ClusterId != best.ClusterId:
			return nil, fmt.Errorf("--join names members of two clusters, %x and %x: remove the wrong URLs", best.ClusterId, a.ClusterId)
		case best == nil || a.ClusterVersion > best.ClusterVersion:
			best = a.MemberDescription
		}
	}
	if refused {
		return nil, answers[0].Err
	}
	return best, nil
}

// acceptsProxies reports whether there is a description, and it shows no cluster version that is too old.
func acceptsProxies(d *placementpb.MemberDescription) bool {
	return d != nil && (d.ClusterVersion == 0 || placementpb.Version(d.ClusterVersion) >= placementpb.MinVersion)
}

// Description returns the newest description by a member, normally the sequencer's node. The
// result is immutable.
func (c *FoundCluster) Description() *placementpb.MemberDescription { return c.member.Load() }

// Owns reports whether a description is of this cluster, given its known members. It also detects
// a cluster that was bootstrapped again with the same flags, and so the same id.
func (c *FoundCluster) Owns(known *placementpb.NodeList, d *placementpb.MemberDescription) bool {
	return d.ClusterId == c.Description().ClusterId && !slices.ContainsFunc(d.Members.Nodes, func(m *placementpb.Node) bool {
		return known.IsOther(m.NodeId, m.Incarnation)
	})
}

// Start starts the task that keeps Description current. While sequencer returns 0, the task looks
// for members that the proxy does not know yet. It calls fail if the cluster was replaced.
func (c *FoundCluster) Start(g *background.Group, members *View, sequencer func() uint64, fail func(error)) {
	replaced := false
	g.Every(c.cfg.ElectionTimeout, func(t *background.Task) {
		if replaced {
			return
		}
		if node := sequencer(); node != 0 {
			c.refresh(t, members, node)
		} else if err := c.search(t, members); err != nil {
			replaced = true
			fail(err)
		}
	})
}

func (c *FoundCluster) refresh(t *background.Task, members *View, node uint64) {
	c.report, c.replacement = searchReport{log: c.cfg.Logger}, replacement{}
	if d, err := c.cfg.AskMember(t, node); err == nil && c.Owns(members.List(), d) {
		c.member.Store(d)
	}
}

// search asks the known members and the seeds for a newer member list. It fails if another cluster
// has replaced the members, and none of them answers.
func (c *FoundCluster) search(t *background.Task, members *View) error {
	known := members.Known()
	// A new sequencer announces itself on an idle connection. If that was silently dropped, only a
	// call from this end has it replaced.
	for _, m := range known {
		t.Group().Go(func(t *background.Task) { _, _ = c.cfg.AskMember(t, m.NodeId) })
	}
	answers := c.cfg.Ask.Once(t, append(URLsOf(known), c.cfg.seeds()...))
	if t.Stopped() {
		return nil
	}
	var own, other *placementpb.MemberDescription
	for _, a := range answers {
		switch d := a.MemberDescription; {
		case d == nil:
		case c.Owns(members.List(), d):
			own = d
			members.Learn(d.Members)
		case d.ClusterVersion != 0:
			other = d
		}
	}
	c.report.found(own, other)
	if own != nil {
		other = nil
	}
	if c.replacement.confirmed(known, other, t.Now()) &&
		!c.replacement.mayBeSplinter(known, answers, other, other.ClusterId == c.Description().ClusterId, t.Now()) {
		return fmt.Errorf("cluster %x was restored or replaced, or forced anew, and cluster %x answers at its addresses: restart the proxy to serve that one",
			c.Description().ClusterId, other.ClusterId)
	}
	return nil
}
