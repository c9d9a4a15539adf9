package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// seedPods is how many pods --join lists.
const seedPods = 3

// pods is a set of machines that all run with the same --join and --accept-joins. Nobody tells them
// who the members are. The run fails if two clusters ever reach a disk.
type pods struct {
	w   *world
	all []*pod
	// clusterID is that of the first data directory.
	clusterID uint64
	// reckless lets any disk be lost, unless it is the last one of a seed. The cluster may not recover.
	reckless bool
	// losses is how many more disks may be lost or members removed.
	losses int
	// leaving is the member whose removal was asked for last. It may not know yet.
	leaving *simNode
	// phantoms answer for silent pods, under the planted bug.
	phantoms map[string]*membership.Candidate
	// twin, if not nil, is a second process with the first pod's URL, which the third pod reaches. It ends
	// when it has a ticket, or the faults do.
	twin *pod
	// twinStays keeps the twin running in a script without faults.
	twinStays bool
}

// pod is a peer URL with a disk.
type pod struct {
	set *pods
	url string
	// node has the disk, and is nil while that is empty. candidate is the process then, if one runs.
	node      *simNode
	candidate *membership.Candidate
	tasks     *taskRuntime
	// promise is all that the disk has before the node's data.
	promise *placementpb.JoinPromise
	// life counts the candidates.
	life      int
	wasMember bool
	// isolatedUntil ends a partition. Until staleUntil the pod's name leads to stale, or to nothing.
	isolatedUntil, staleUntil time.Duration
	stale                     *pod
}

func newPods(w *world) *pods {
	s := &pods{w: w, losses: 3, phantoms: map[string]*membership.Candidate{}}
	var starts []time.Duration
	for i := range w.opt.Pods {
		p := &pod{set: s, url: fmt.Sprintf("http://pod-%d.sim:2380", i)}
		s.all, starts = append(s.all, p), append(starts, w.upTo(3*time.Second))
		w.time.after(starts[i], p.start)
	}
	if w.opt.Twin { // Processes that start together also make their proposals together.
		s.twin = &pod{set: s, url: s.all[0].url}
		w.time.after(starts[0]+w.upTo([]time.Duration{time.Millisecond, time.Millisecond, 3 * time.Second}[w.rng.IntN(3)]), s.twin.start)
	}
	w.time.after(tickInterval, s.tick)
	return s
}

// member returns the node with an id. One that has not started yet is vacant.
func (s *pods) member(id uint64) *simNode {
	w := s.w
	if i := slices.IndexFunc(w.nodes, func(n *simNode) bool { return n.nodeID == id }); i >= 0 {
		return w.nodes[i]
	}
	n := &simNode{w: w, index: len(w.nodes), nodeID: id, down: true, clock: clock{&w.time, 1000}}
	w.nodes = append(w.nodes, n)
	for _, other := range slices.Concat(w.nodes[:n.index], w.proxies) {
		w.newStream(other.index, n.index).reconnectLater()
	}
	return n
}

func (s *pods) joinNode(url string, id uint64, network membership.JoinNetwork) membership.JoinNode {
	n := membership.JoinNode{
		Self: &placementpb.FoundingMember{NodeId: id, PeerUrls: []string{url}}, Token: "token",
		Network: network, NewID: s.newID, ElectionTimeout: electionTicks * tickInterval,
	}
	for _, p := range s.all[:seedPods] {
		n.Seeds = append(n.Seeds, p.url)
	}
	return n
}

func (s *pods) newID() uint64 { return s.w.rng.Uint64()>>1 | 1 }

// start starts a process on the pod's empty disk.
func (p *pod) start() {
	s, w, life := p.set, p.set.w, p.life
	p.tasks = newTaskRuntime(clock{&w.time, 1000}, func(d time.Duration, f func()) func() { return p.afterIn(life, d, f) })
	p.candidate = membership.NewCandidate(membership.CandidateConfig{
		JoinNode: s.joinNode(p.url, s.newID(), podNetwork{p}), Replicas: w.opt.Replicas,
		Promise: p.promise, StorePromise: func(promise *placementpb.JoinPromise) error { p.promise = promise; return nil },
		Now: p.tasks.Now, Logger: zap.NewNop(),
	})
	p.tasks.group.GoChecked(func(t *background.Task) error {
		ticket, err := p.candidate.Run(t)
		if err == nil { // The process may still crash before its first write.
			p.afterIn(life, w.upTo(time.Second), func() { w.failedIf(p.create(ticket)) })
		}
		return err
	}, w.failed)
}

func (p *pod) afterIn(life int, d time.Duration, f func()) (stop func()) {
	return clock{&p.set.w.time, 1000}.after(d, func() {
		if p.life == life {
			f()
		}
	})
}

func (p *pod) stopCandidate() {
	if p.candidate != nil {
		p.life++
		p.tasks.stop()
		p.candidate = nil
	}
}

// create starts the member that a ticket describes.
func (p *pod) create(ticket membership.JoinTicket) error {
	s := p.set
	if s.clusterID != 0 && s.clusterID != ticket.ClusterID {
		return fmt.Errorf("a second cluster: %s creates %x beside %x", p.url, ticket.ClusterID, s.clusterID)
	}
	s.clusterID = ticket.ClusterID
	p.stopCandidate()
	if p.promise = nil; p == s.twin {
		return nil
	}
	if p.wasMember {
		s.w.stats.Sightings[replacedPod]++
	}
	n := s.member(ticket.NodeID)
	if n.pod != nil {
		return fmt.Errorf("%s and %s are both member %x", p.url, n.pod.url, ticket.NodeID)
	}
	s.w.note("%s is member %x", p.url, ticket.NodeID)
	p.node, p.wasMember = n, true
	n.pod, n.ticket, n.joined, n.disk = p, &ticket, ticket.Founding.Joined, newDisk()
	return n.start()
}

// vacate takes the pod's data away, and starts it again.
func (p *pod) vacate() {
	w, n := p.set.w, p.node
	w.stats.Crashes++
	if !n.down {
		w.failedIf(n.crash())
	}
	p.node, n.pod = nil, nil
	w.time.after(w.upTo(2*time.Second), p.start)
}

// refused takes the error that ends a node, and has it join again if a server would.
func (p *pod) refused(err error) {
	if !node.MustRejoin(err) {
		p.set.w.failed(fmt.Errorf("%s ends: %w", p.url, err))
		return
	}
	p.node.after(0, p.vacate) // a task cannot stop its own runtime
}

func (p *pod) isolated() bool { return p.set.w.opt.Faults && p.isolatedUntil > p.set.w.time.now }

// isVoter reports whether the pod's own node knows that it is a registered voter, and it is to stay one.
func (p *pod) isVoter() bool {
	if p.node == nil || p.node.down || p.node == p.set.leaving {
		return false
	}
	m := p.node.core.Members.List().Get(p.node.id())
	return m.Started() && m.Role == placementpb.MemberRole_MEMBER_ROLE_VOTER
}

// complete reports whether the pods are the members, and all vote. One that was replaced while it was
// away does not know that at first, so all must agree.
func (s *pods) complete() bool {
	return !slices.ContainsFunc(s.all, func(p *pod) bool {
		return !p.isVoter() || len(p.node.core.Members.Known()) != len(s.all) ||
			slices.ContainsFunc(s.all, func(other *pod) bool { return other.node == nil || !p.node.knows(other.node) })
	})
}

// tick keeps partitions in force, lets members dial their peers, and draws faults.
func (s *pods) tick() {
	w := s.w
	w.time.after(tickInterval, s.tick)
	if s.twin != nil && !s.twinStays && !w.opt.Faults && (s.clusterID != 0 || !w.playing) {
		s.twin.stopCandidate()
	}
	for _, p := range s.all {
		for _, n := range w.nodes {
			if p.isolated() && p.node != nil && n != p.node {
				w.net.isolate(p.node.index, n.index)
			}
			s.dial(n, p)
		}
	}
	if w.opt.Faults && w.rng.IntN(12) == 0 {
		s.fault(s.all[w.rng.IntN(len(s.all))])
	}
}

// dial has a member dial a pod's URL, if that is a peer's, and tells a candidate that it reaches.
func (s *pods) dial(n *simNode, p *pod) {
	if !n.up() || n.pod.isolated() {
		return
	}
	to := s.behind(p, n.pod)
	if to.candidate != nil && !to.isolated() &&
		slices.ContainsFunc(n.core.Members.Known(), func(m *placementpb.Node) bool { return m.PeerUrls[0] == p.url }) {
		to.candidate.DialledBy(s.clusterID, n.id())
	}
}

// behind returns whom a caller finds at a pod's URL: the pod, or its twin.
func (s *pods) behind(p, caller *pod) *pod {
	if p == s.all[0] && s.twin != nil && s.twin.candidate != nil && caller == s.all[2] {
		return s.twin
	}
	return p
}

func (s *pods) fault(p *pod) {
	w := s.w
	switch w.rng.IntN(8) {
	case 0:
		p.isolate()
	case 1:
		p.stale, p.staleUntil = nil, w.time.now+w.upTo(maxPartition)
		if w.rng.IntN(2) == 0 {
			p.stale = s.all[w.rng.IntN(len(s.all))]
		}
	case 2, 3:
		if p.candidate != nil {
			p.stopCandidate()
			w.time.after(w.upTo(time.Second), p.start)
		}
	case 4:
		if last := s.all[len(s.all)-1]; len(s.all) > seedPods && s.mayLose(last) && last.node.up() {
			s.losses--
			s.remove(last.node)
		}
	default:
		if w.rng.IntN(2) == 0 {
			p = s.all[0] // It is the one that bootstraps.
		}
		if s.mayLose(p) {
			s.losses--
			if p.vacate(); w.rng.IntN(2) == 0 {
				p.isolate()
			}
		}
	}
}

// remove asks until a member is removed. A request that was given up could take effect at any time,
// even during the final checks.
func (s *pods) remove(n *simNode) {
	s.leaving = n
	(&operator{w: s.w}).ask(placementpb.MemberRequest_ACTION_REMOVE, n.id(), func(r *placementpb.MemberResult) bool {
		return r.Reason == placementpb.RefusalReason_REFUSAL_REASON_REMOVED_NODE
	})
}

func (p *pod) isolate() {
	w := p.set.w
	d := w.upTo(2 * maxPartition)
	w.stats.Partitions++
	p.isolatedUntil = w.time.now + d
	w.time.after(d+tickInterval, w.net.heal)
}

// mayLose reports whether a pod may lose its data now.
func (s *pods) mayLose(p *pod) bool {
	switch {
	case p.node == nil || s.losses == 0:
		return false
	case s.reckless:
		return slices.ContainsFunc(s.all[:seedPods], func(other *pod) bool { return other != p && other.node != nil })
	}
	for i, other := range s.all {
		if (i < seedPods || other.wasMember) && !other.isVoter() {
			return false
		}
	}
	return true
}

// found lets time pass until there is a cluster, and starts the proxies.
func (s *pods) found() error {
	if s == nil {
		return nil
	}
	w := s.w
	for len(w.nodes) == 0 && w.fail == nil {
		if w.fire(); w.time.now > time.Hour {
			return errors.New("no cluster is founded")
		}
	}
	w.addProxies()
	return w.fail
}

// finish ends the faults, and waits until every pod is a voter.
func (s *pods) finish() error {
	if s == nil {
		return nil
	}
	defer func(faults bool) { s.w.opt.Faults = faults }(s.w.opt.Faults)
	settled := s.w.time.now
	if s.twin != nil { // its last request may still have a learner replaced
		settled += maxLate + 2*time.Second
	}
	if err := s.w.quiesce(func() bool { return s.w.time.now >= settled && s.complete() }); err != nil {
		for _, p := range s.all {
			if p.candidate != nil {
				err = fmt.Errorf("%s waits: %s: %w", p.url, p.candidate.Reason(), err)
			} else if p.node != nil && !p.node.down {
				err = fmt.Errorf("%s is node %d and knows %v: %w", p.url, p.node.index, p.node.core.Members.List(), err)
			}
		}
		return fmt.Errorf("not all pods become voters: %w", err)
	}
	for _, n := range s.w.nodes {
		n.gone = n.pod == nil
	}
	return nil
}

func (s *pods) close() {
	if s == nil {
		return
	}
	for _, p := range s.all {
		p.stopCandidate()
	}
	if s.twin != nil {
		s.twin.stopCandidate()
	}
}

// podNetwork implements membership.JoinNetwork for a pod.
type podNetwork struct{ from *pod }

// exchange delivers a request to the pod that the URL resolves to, and its answer back. Either may be
// lost, or be seconds late.
func (n podNetwork) exchange(url string, silent func(), serve func(to *pod, reply func(answer func()))) {
	s, w := n.from.set, n.from.set.w
	to := s.all[slices.IndexFunc(s.all, func(p *pod) bool { return p.url == url })]
	if w.opt.Faults && to.staleUntil > w.time.now {
		to = to.stale
	} else if s.behind(to, n.from) == s.twin {
		to = s.twin
		w.stats.Sightings[twinProbed]++
	}
	travel := func(arrive func()) {
		delay := w.net.delay()
		if w.opt.Faults && w.rng.IntN(20) == 0 {
			delay += w.upTo(maxLate)
		}
		w.time.after(delay, func() {
			if to == nil || to.isolated() || n.from.isolated() {
				silent()
			} else {
				arrive()
			}
		})
	}
	travel(func() { serve(to, travel) })
}

func (p *pod) door() *membership.Door {
	if p.node == nil || !p.node.up() {
		return nil
	}
	return p.node.core.Door(p.set.joinNode(p.url, p.node.id(), podNetwork{p}), true)
}

func (n podNetwork) probe(urls []string, r *placementpb.JoinProbe, done func(*placementpb.JoinStatus, error)) func() {
	s := n.from.set
	silent := func() {
		if s.w.opt.Plant == SilenceMeansNoCluster {
			done(s.phantom(urls[0]).Answer(r), nil)
		}
	}
	n.exchange(urls[0], silent, func(to *pod, reply func(func())) {
		var status *placementpb.JoinStatus
		err := errBroken
		if door := to.door(); door != nil {
			status, err = door.Answer(r), nil
		} else if to.candidate != nil {
			status, err = to.candidate.Answer(r), nil
		}
		reply(func() { done(status, err) })
	})
	return nil
}

func (n podNetwork) join(urls []string, r *placementpb.JoinRequest, done func(*placementpb.JoinResponse, error)) func() {
	n.exchange(urls[0], func() {}, func(to *pod, reply func(func())) {
		door := to.door()
		if door == nil {
			reply(func() { done(nil, errBroken) })
			return
		}
		to.node.tasks.group.Go(func(t *background.Task) {
			resp := door.Join(t, r)
			reply(func() { done(resp, nil) })
		})
	})
	return nil
}

// phantom returns a node that is willing to found a cluster.
func (s *pods) phantom(url string) *membership.Candidate {
	if s.phantoms[url] == nil {
		now := startTime
		s.phantoms[url] = membership.NewCandidate(membership.CandidateConfig{JoinNode: s.joinNode(url, s.newID(), nil), Now: func() time.Time { return now },
			StorePromise: func(*placementpb.JoinPromise) error { return nil }})
		now = now.Add(time.Hour)
	}
	return s.phantoms[url]
}

func (n podNetwork) Probe(t *background.Task, urls []string, r *placementpb.JoinProbe) (*placementpb.JoinStatus, error) {
	return background.Await(t, probeTimeout, func(done func(*placementpb.JoinStatus, error)) func() { return n.probe(urls, r, done) })
}

func (n podNetwork) Join(t *background.Task, urls []string, r *placementpb.JoinRequest) (*placementpb.JoinResponse, error) {
	return background.Await(t, 5*probeTimeout, func(done func(*placementpb.JoinResponse, error)) func() { return n.join(urls, r, done) })
}

// probeTimeout is that of a server's dial.
const probeTimeout = max(2*time.Second, 2*electionTicks*tickInterval)
