// Package discovery is how a process without data finds its cluster: a new member ([Joiner]), or a
// standalone proxy ([Find]). A proxy also finds it again when it has lost the sequencer, and
// notices that another cluster has taken its place.
package discovery

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// timeouts is for how many election timeouts a new node or proxy looks for its cluster.
const timeouts = 5

// Described takes a member's description of its cluster, or why there is none.
type Described = func(*placementpb.MemberDescription, error)

// Config says where a proxy looks for its cluster. Its functions do not block. They call done once,
// with a valid member list or an error, and give up by themselves if the member is silent.
type Config struct {
	// Seeds are the peer URLs of --join.
	Seeds []string
	// DescribeAt asks whichever node answers at the URLs. It uses a new connection, so that names
	// are resolved again.
	DescribeAt func(urls []string, done Described)
	// DescribeMember asks a known member.
	DescribeMember func(nodeID uint64, done Described)

	Heartbeat, ElectionTimeout time.Duration
	Logger                     *zap.Logger
}

// Cluster is the cluster that a proxy has joined.
type Cluster struct {
	cfg    Config
	member atomic.Pointer[placementpb.MemberDescription]

	// These belong to the task of Start.
	report      searchReport
	replacement replacement
}

// Find asks the seeds until one describes a cluster that accepts proxies, or all refuse this one for a risk.
func Find(t *background.Task, cfg Config) (*Cluster, error) {
	c := &Cluster{cfg: cfg, report: searchReport{log: cfg.Logger}}
	deadline := t.Now().Add(timeouts * cfg.ElectionTimeout)
	for {
		found, errs := c.askAll(t, nil)
		failures := errors.Join(errs...)
		var best *placementpb.MemberDescription
		for _, d := range found {
			if d.ClusterId != found[0].ClusterId {
				return nil, fmt.Errorf("--join names members of two clusters, %x and %x: remove the wrong URLs", found[0].ClusterId, d.ClusterId)
			}
			if best == nil || d.ClusterVersion > best.ClusterVersion {
				best = d
			}
		}
		if best != nil && (best.ClusterVersion == 0 || placementpb.Version(best.ClusterVersion) >= placementpb.MinVersion) {
			if failures != nil {
				cfg.Logger.Warn("some URLs of --join do not answer", zap.Error(failures))
			}
			c.member.Store(best)
			return c, nil
		}
		switch {
		case len(errs) > 0 && !slices.ContainsFunc(errs, func(err error) bool { return risk.Refused(err) == nil }):
			return nil, errs[0]
		case !t.Sleep(cfg.Heartbeat):
			return nil, t.Context().Err()
		case t.Now().Before(deadline):
		case best != nil:
			return nil, membership.ErrProxyVersion
		default:
			return nil, fmt.Errorf("no member answers at --join; check that it names peer URLs, that the --peer-* TLS flags match the "+
				"cluster's, and that a single node runs with --accept-proxies:\n%w", failures)
		}
	}
}

// askAll asks the members and the seeds, all at once. Unless t has stopped, failures has an entry for each, in that order.
func (c *Cluster) askAll(t *background.Task, members []*placementpb.Node) (found []*placementpb.MemberDescription, failures []error) {
	var targets [][]string
	for _, m := range members {
		targets = append(targets, m.PeerUrls)
	}
	for _, seed := range c.cfg.Seeds {
		targets = append(targets, []string{seed})
	}
	answers, errs := make([]*placementpb.MemberDescription, len(targets)), make([]error, len(targets))
	err := background.AwaitErr(t, background.Forever, func(done func(error)) func() {
		var left atomic.Int64
		left.Store(int64(len(targets)) + 1)
		answered := func() {
			if left.Add(-1) == 0 {
				done(nil)
			}
		}
		defer answered()
		for i, urls := range targets {
			c.cfg.DescribeAt(urls, func(d *placementpb.MemberDescription, err error) {
				if answers[i] = d; err != nil {
					errs[i] = fmt.Errorf("%s: %w", strings.Join(urls, ","), err)
				}
				answered()
			})
		}
		return nil
	})
	if err != nil {
		return nil, []error{err}
	}
	return slices.DeleteFunc(answers, func(d *placementpb.MemberDescription) bool { return d == nil }), errs
}

// Description returns the newest description by a member, normally the sequencer's node. The
// result is immutable.
func (c *Cluster) Description() *placementpb.MemberDescription { return c.member.Load() }

// Owns reports whether a description is of this cluster, given its known members. It also detects
// a cluster that was bootstrapped again with the same flags, and so the same id.
func (c *Cluster) Owns(known *placementpb.NodeList, d *placementpb.MemberDescription) bool {
	return d.ClusterId == c.Description().ClusterId && !slices.ContainsFunc(d.Members.Nodes, func(m *placementpb.Node) bool {
		was := known.Get(m.NodeId).GetIncarnation()
		return len(was) > 0 && len(m.Incarnation) > 0 && !bytes.Equal(was, m.Incarnation)
	})
}

// Start starts the task that keeps Description current. While sequencer returns 0, the task looks
// for members that the proxy does not know yet. It calls fail if the cluster was replaced.
func (c *Cluster) Start(g *background.Group, members *membership.View, sequencer func() uint64, fail func(error)) {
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

func (c *Cluster) refresh(t *background.Task, members *membership.View, node uint64) {
	c.report, c.replacement = searchReport{log: c.cfg.Logger}, replacement{}
	d, err := background.Await(t, background.Forever, func(done Described) func() {
		c.cfg.DescribeMember(node, done)
		return nil
	})
	if err == nil && c.Owns(members.List(), d) {
		c.member.Store(d)
	}
}

// search asks the known members and the seeds for a newer member list. It fails if another cluster
// has replaced the members, and none of them answers.
func (c *Cluster) search(t *background.Task, members *membership.View) error {
	known := members.Known()
	// A new sequencer announces itself on an idle connection. If that was silently dropped, only a
	// call from this end has it replaced.
	for _, m := range known {
		c.cfg.DescribeMember(m.NodeId, func(*placementpb.MemberDescription, error) {})
	}
	found, failures := c.askAll(t, known)
	if t.Stopped() {
		return nil
	}
	var own, other *placementpb.MemberDescription
	for _, d := range found {
		switch {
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
		!c.replacement.mayBeSplinter(known, failures, other, other.ClusterId == c.Description().ClusterId, t.Now()) {
		return fmt.Errorf("cluster %x was restored or replaced, or forced anew, and cluster %x answers at its addresses: restart the proxy to serve that one",
			c.Description().ClusterId, other.ClusterId)
	}
	return nil
}
