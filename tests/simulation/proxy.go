package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file runs standalone proxies. One is a simNode without a core, outside world.nodes. It finds
// the cluster, serves and does its background work with the product's code.

const (
	// firstProxy is the index of the first proxy, above those of all members.
	firstProxy = 1000
	// anyMember is a URL that leads to one of the current members, like a DNS name with several addresses.
	anyMember = "sim://any"
	// describeTimeout is how long a proxy waits for a member's description.
	describeTimeout = 2 * time.Second
)

// simProxy is one life of a standalone proxy.
type simProxy struct {
	id      uint64
	cluster *membership.FoundCluster
	// front is nil until the cluster is found. The node is down until then.
	front *node.Frontend
	// ready: it serves clients.
	ready bool
}

// ProxyStats say what happened to standalone proxies.
type ProxyStats struct {
	// Starts reached the point of serving clients.
	Starts, Crashes, Partitions, Pauses int
	// Answered requests and watch Events went through a proxy.
	Answered, Events int
}

// front returns the parts of a member or a proxy that serve clients.
func (n *simNode) front() *node.Frontend {
	if n.proxy != nil {
		return n.proxy.front
	}
	return n.core.Frontend
}

// at returns the member or proxy with an index.
func (w *world) at(index int) *simNode {
	if index >= firstProxy {
		return w.proxies[index-firstProxy]
	}
	return w.nodes[index]
}

// pickServer draws a server for a client: half the time a proxy, if that is ready.
func (w *world) pickServer() *simNode {
	if len(w.proxies) > 0 && w.rng.IntN(2) == 0 {
		if n := w.proxies[w.rng.IntN(len(w.proxies))]; n.proxy.ready {
			return n
		}
	}
	return w.pick()
}

func (w *world) addProxies() {
	for range w.opt.Proxies {
		w.addProxy()
	}
}

// addProxy starts another proxy.
func (w *world) addProxy() *simNode {
	n := &simNode{w: w, index: firstProxy + len(w.proxies), disk: newDisk(), clock: clock{&w.time, 1000}, down: true}
	if drift := w.opt.Drift; drift > 0 {
		n.clock.rate += int64(w.rng.IntN(2*drift+1) - drift)
	}
	w.proxies = append(w.proxies, n)
	n.startProxy()
	for _, member := range w.nodes {
		w.newStream(member.index, n.index).reconnectLater()
	}
	return n
}

// startProxy starts the proxy with a new id. One that finds no cluster exits and is restarted.
func (n *simNode) startProxy() {
	n.life++
	n.asked, n.mistakes, n.peers = 0, newMistakes(), newPeers(n)
	n.proxy = &simProxy{id: uint64(n.index)<<32 | uint64(n.life)}
	life := n.life
	n.tasks = n.newTasks(life)
	n.tasks.group.Go(func(t *background.Task) {
		cfg := n.config()
		n.w.tuneWritePath(&cfg)
		cluster, err := membership.Find(t, membership.DiscoveryConfig{
			Seeds: []string{anyMember, anyMember}, Heartbeat: tickInterval, ElectionTimeout: electionTicks * tickInterval, Logger: cfg.Logger,
			Ask: func(t *background.Task, urls []string) (*placementpb.MemberDescription, error) {
				return n.describe(t, n.w.resolve(urls))
			},
			AskMember: func(t *background.Task, id uint64) (*placementpb.MemberDescription, error) {
				return n.describe(t, n.w.member(id))
			},
		})
		switch {
		case t.Stopped():
		case err != nil:
			n.after(tickInterval, n.startProxy)
		default:
			n.w.failedIf(n.serveAsProxy(t, cfg, cluster))
		}
	})
}

func (n *simNode) serveAsProxy(t *background.Task, cfg node.CoreConfig, cluster *membership.FoundCluster) error {
	w, p, found := n.w, n.proxy, cluster.Description()
	var err error
	p.front = node.OpenProxyFrontend(cfg.FrontendConfig, found.ClusterId, p.id, found.Members, memberNetwork{n: n})
	p.cluster, n.down = cluster, false
	n.keepTokens()
	fail := func(err error) { w.failed(fmt.Errorf("proxy %d ends: %w", n.index, err)) }
	node.StartProxyTasks(t.Group(), p.front, cluster, fail)
	registration := &node.ProxyRegistration{Front: p.front, Record: &placementpb.Proxy{Id: p.id, Name: fmt.Sprint("proxy", n.index)}}
	if err = p.front.AwaitSequencer(t); err == nil {
		err = registration.Ensure(t)
	}
	if t.Stopped() {
		return nil
	}
	if err != nil {
		return err
	}
	t.Group().Go(func(t *background.Task) { registration.Keep(t, fail) })
	p.ready = true
	w.stats.Proxies.Starts++
	return nil
}

// followed implements node.Peers.Followed.
func (p *peers) followed() (nodeID, epoch uint64) {
	if p.sequencer < 0 {
		return 0, 0
	}
	return p.n.w.nodes[p.sequencer].id(), p.epoch
}

func peerURL(id uint64) string { return fmt.Sprint("sim://", id) }

func (n *simNode) peerURL() string {
	if n.pod != nil {
		return n.pod.url
	}
	return peerURL(n.id())
}

// resolve returns the member at some URLs, nil if there is none.
func (w *world) resolve(urls []string) *simNode {
	members := w.remaining()
	if slices.Contains(urls, anyMember) && len(members) > 0 {
		return members[w.rng.IntN(len(members))]
	}
	if i := slices.IndexFunc(members, func(n *simNode) bool { return slices.Contains(urls, n.peerURL()) }); i >= 0 {
		return members[i]
	}
	return nil
}

// describe asks a member about its cluster, on a connection of its own.
func (n *simNode) describe(t *background.Task, member *simNode) (*placementpb.MemberDescription, error) {
	switch {
	case !t.Sleep(n.w.net.delay()) || member == nil || member.down:
		return nil, errBroken
	case !n.reaches(member) || !member.core.Admission.Admitted():
		t.Sleep(describeTimeout)
		return nil, context.DeadlineExceeded
	}
	d := member.core.Describe()
	t.Sleep(n.w.net.delay())
	return d, nil
}

// admits reports whether a member and a proxy accept each other.
func (n *simNode) admits(proxy *simNode) bool {
	c, p := n.core, proxy.proxy
	return proxy.knows(n) && c.Admission.Admitted() && c.Members.AdmitProxy(p.id) == nil &&
		p.cluster.Owns(p.front.Members.List(), &placementpb.MemberDescription{ClusterId: c.ClusterID, Members: c.Members.ForProxy()})
}

// proxyStep has a proxy serve its watchers, or suffer a fault.
func (w *world) proxyStep() {
	n := w.proxies[w.rng.IntN(len(w.proxies))]
	switch p := w.rng.IntN(100); {
	case !n.up():
	case p < 70:
		n.front().Watch.Step()
	case p < 99 || !w.opt.Faults:
		n.front().Watch.ReadHistory()
	case w.allowsRandomFault():
		w.failedIf(n.suffer())
	}
}

func (w *world) proxyFault(n *simNode) {
	member := w.nodes[w.rng.IntN(len(w.nodes))]
	switch w.rng.IntN(8) {
	case 0, 1, 2:
		n.crashProxy(w.faultTime([]time.Duration{soonBack, maxDown}[w.rng.IntN(2)]))
	case 3:
		w.stats.Proxies.Pauses++
		w.stats.Pauses++
		n.pausedUntil = w.time.now + w.faultTime(maxPause)
	case 4:
		w.stream(n.index, member.index).breakOff()
	case 5:
		n.unlist()
	default:
		// It loses one member, or all.
		w.stats.Proxies.Partitions++
		w.stats.Partitions++
		all := w.rng.IntN(2) == 0
		for _, other := range w.nodes {
			if all || other == member {
				w.net.isolate(n.index, other.index)
			}
		}
		w.healLater()
	}
}

// unlist removes a running proxy from the cluster's list, as an operator does who takes it to be gone.
func (n *simNode) unlist() {
	p := n.proxy
	if !p.ready || p.front.Proxies.List().Get(p.id) == nil {
		return
	}
	n.w.note("proxy %d is removed from the list", n.index)
	n.tasks.group.Go(func(t *background.Task) {
		if err := p.front.ChangeProxies(t, &placementpb.ProxyChange{Remove: []uint64{p.id}}); !t.Stopped() {
			n.w.failedIf(err)
		}
	})
}

// crashProxy kills the proxy, and starts another in its place after some time.
func (n *simNode) crashProxy(down time.Duration) {
	w := n.w
	w.note("proxy %d crashes", n.index)
	w.stats.Proxies.Crashes++
	n.life++
	for _, c := range w.clients {
		c.serverGone(n)
	}
	n.closeProxy()
	noticed := []time.Duration{deathNoticed, breakNoticed}[w.rng.IntN(2)]
	for _, member := range w.nodes {
		w.stream(n.index, member.index).breakWithin(noticed)
	}
	w.time.after(down, n.startProxy)
}

func (n *simNode) closeProxy() {
	n.tasks.stop()
	if f := n.front(); f != nil {
		f.Router.Stop()
		f.Client.Stop()
		f.Keyspace.Ranges.Close()
	}
	n.down, n.proxy, n.asked = true, &simProxy{}, 0
}

// proxiesIdle reports whether all proxies serve, and have answered what they were asked.
func (w *world) proxiesIdle() bool {
	for _, n := range w.proxies {
		if n.asked > 0 || !n.proxy.ready {
			return false
		}
	}
	return true
}

// finishProxies waits until the proxies know the current members and are on their list, and the sequencer has forgotten
// the ids of their earlier lives.
func (w *world) finishProxies() error {
	if len(w.proxies) == 0 {
		return nil
	}
	var wrong error
	check := func() error {
		for _, member := range w.remaining() {
			if member.down {
				return fmt.Errorf("node %d is down", member.index)
			}
			if known := member.core.Placement.Stats().Known; known > len(w.nodes)+len(w.proxies) {
				return fmt.Errorf("the sequencer on node %d keeps state of %d nodes and proxies", member.index, known)
			}
			for _, n := range w.proxies {
				if n.proxy.ready && n.front().Members.List().Generation() < member.core.Members.List().Generation() {
					return fmt.Errorf("proxy %d has older members than node %d", n.index, member.index)
				}
				if c := member.core; c.Version.Current() >= placementpb.ProxiesVersion && c.Proxies.List().Get(n.proxy.id) == nil {
					return fmt.Errorf("node %d does not list proxy %d", member.index, n.index)
				}
			}
		}
		return nil
	}
	if err := w.quiesce(func() bool { wrong = check(); return wrong == nil }); err != nil {
		return errors.Join(wrong, err)
	}
	return nil
}
