package simulation

import (
	"errors"
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/transport"
)

// This file carries what nodes say to decide who takes part. The decisions and the tasks are
// the product's.

// electionTicks is the default of the nodes.
const electionTicks = 10

// introduceTo introduces the node to another, and reports whether the two may talk.
func (n *simNode) introduceTo(other *simNode) bool {
	answer, err := other.core.Admission.Answer(n.core.Admission.Introduction(other.id()))
	return err == nil && n.core.Admission.Take(other.id(), answer) == nil
}

// reaches reports whether another node would answer this one now.
func (n *simNode) reaches(other *simNode) bool {
	s := n.w.stream(n.index, other.index) // nil before a new member starts
	return s != nil && other.up() && !s.blocked()
}

// carry implements membership.Carrier.
func (n *simNode) carry(t *background.Task, r *placementpb.IntroduceRequest, wait bool, timeout time.Duration) (*placementpb.IntroduceResponse, error) {
	return background.Await(t, timeout, func(done func(*placementpb.IntroduceResponse, error)) func() { return n.startCarrying(r, wait, done) })
}

// startCarrying calls done with the answer to an introduction.
func (n *simNode) startCarrying(r *placementpb.IntroduceRequest, wait bool, done func(*placementpb.IntroduceResponse, error)) (cancel func()) {
	other := n.w.member(r.To)
	var arrive func()
	arrive = func() {
		switch {
		case n.reaches(other):
			answer, err := other.core.Admission.Answer(r)
			n.after(n.w.net.delay(), func() { done(answer, err) })
		case other.down && !wait, len(n.core.Admission.Awaited()) == 0:
			done(nil, errBroken)
		default:
			n.after(tickInterval, arrive)
		}
	}
	n.after(n.w.net.delay(), arrive)
	return nil
}

// startMembership starts the node's introductions and its registration. Other messages do not wait
// for them, except that Raft messages wait for admission in a world whose members change.
func (n *simNode) startMembership() {
	w := n.w
	if w.clustered() {
		n.core.Admission.Start(n.tasks.group, n.carry)
		n.core.Admission.StartCanvass(n.tasks.group, n.carry)
		n.addresses = transport.NewAddresses(n.core.Locate)
	}
	if w.opt.KeepRemoved {
		n.core.Members.Observe(n.disconnectRemoved)
	}
	if (w.opt.Registers || w.operator != nil || w.opt.Proxies > 0) && !n.skipsRegistration() {
		n.register()
	}
}

// disconnectRemoved closes the connections to removed members, as a server's transport does.
func (n *simNode) disconnectRemoved(members *placementpb.NodeList) {
	for _, other := range n.w.nodes {
		if s := n.w.stream(n.index, other.index); s != nil && members.Removed(other.id()) {
			s.breakOff()
		}
	}
}

// ended takes the fault with which a task ends the node. Only its removal may do that.
func (n *simNode) ended(err error) {
	if n.pod != nil {
		n.pod.refused(err)
		return
	}
	if !errors.As(err, new(membership.RemovedError)) || !n.w.operator.removes(n) {
		n.w.failed(fmt.Errorf("node %d ends: %w", n.index, err))
		return
	}
	n.after(0, func() { // a task cannot stop its own runtime
		n.w.stats.Noticed++
		n.w.failedIf(n.stopForGood())
	})
}

// knows reports whether the node has another among its members.
func (n *simNode) knows(other *simNode) bool { return n.front().Members.List().Get(other.id()) != nil }

// meets reports whether two nodes connect. Either dials the other if it knows it. Only other may
// be a proxy.
func (n *simNode) meets(other *simNode) bool {
	if other.proxy != nil {
		return n.admits(other)
	}
	if n.w.operator == nil {
		return true
	}
	met := n.knows(other) && n.introduceTo(other)
	return other.knows(n) && other.introduceTo(n) && met
}

// nodeOf returns the index of the node with a replica, or -1 if this node cannot reach it.
func (n *simNode) nodeOf(group, replica uint64) int {
	id := n.addresses.Node(group, replica)
	if n.core.Members.List().Get(id) == nil || n.w.pods == nil && id > uint64(len(n.w.nodes)) {
		return -1
	}
	return n.w.member(id).index
}

// accepts reports whether the node takes a Raft message of a replica on another node.
func (n *simNode) accepts(from int, group, replica uint64) bool {
	sender := n.w.nodes[from]
	return (n.w.operator == nil || n.core.Admission.Admitted() && n.knows(sender)) && n.addresses.Heard(group, replica, sender.id())
}

// skipsRegistration reports whether the node is a late founder, which fails before it has registered.
func (n *simNode) skipsRegistration() bool {
	w := n.w
	return w.opt.LateFounder && n.index == w.opt.Nodes-1 && w.stats.Sightings[lateFounderReturns] == 0
}
