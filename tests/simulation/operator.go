package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// operator adds and removes members one after the other, as a careful person would. It relies
// on what the calls promise: it wipes a disk as soon as a removal succeeds, and lets a member
// die as soon as a promotion has made the cluster large enough for that.
type operator struct {
	// lenient is --strict-reconfig-check=false.
	lenient bool
	w       *world
	// left is how many more changes may begin. doing names the current one, "" if there is none.
	left  int
	doing string
	// leaving is the member that is being removed, or was last.
	// removed is the last whose removal has succeeded.
	leaving, removed *simNode
	// joining is the node that was added last. It may not have started yet.
	joining *simNode
}

const (
	maxMembers = 6
	// operatorPause is the longest time between two requests. operatorPatience is how long one
	// is waited for.
	operatorPause    = 60 * time.Millisecond
	operatorPatience = time.Second
)

func newOperator(w *world) *operator {
	o := &operator{w: w, left: w.opt.MemberChanges}
	switch {
	case w.opt.LateFounder:
		o.doing, o.lenient = "the loss of a founder", true // the strict check rejects a member while one is down
		w.time.after(time.Second, o.addBesideLateFounder)
	case w.opt.Moves > 0: // the mover calls for the changes, between its own jobs
		o.left = 0
	case o.left > 0:
		w.time.after(w.upTo(3*time.Second), o.next)
	}
	return o
}

// addBesideLateFounder stops the last founder once all have had a session, and
// adds a member.
func (o *operator) addBesideLateFounder() {
	w := o.w
	if slices.ContainsFunc(w.nodes, func(n *simNode) bool { return n.down || !n.core.Version.Known() }) {
		w.time.after(tickInterval, o.addBesideLateFounder)
		return
	}
	w.failedIf(w.nodes[w.opt.Nodes-1].holdDown())
	o.add(true)
}

// removes reports whether the node's removal was asked for.
func (o *operator) removes(n *simNode) bool { return o != nil && o.leaving == n }

// next begins a change. All members vote, and all groups are at their targets.
func (o *operator) next() {
	w := o.w
	if o.doing = ""; o.left == 0 {
		return
	}
	o.left--
	members := w.remaining()
	some := members[w.rng.IntN(len(members))]
	switch p := w.rng.IntN(10); {
	case len(members) == 1, p < 4 && len(members) < maxMembers:
		o.add(w.rng.IntN(4) > 0)
	case p < 7 && len(members) >= 3 && w.opt.Faults:
		w.stats.Lost++
		w.failedIf(some.stopForGood())
		o.remove(some)
	default:
		o.remove(some)
	}
}

// ask repeats a request, through any node, until done accepts the answer.
func (o *operator) ask(action placementpb.MemberRequest_Action, id uint64, done func(*placementpb.MemberResult) bool) {
	w := o.w
	o.doing = fmt.Sprintf("%s of node %d", action, int(id)-1)
	again := func() { w.time.after(w.upTo(operatorPause), func() { o.ask(action, id, done) }) }
	n := w.pick()
	if n == nil || !n.up() {
		again()
		return
	}
	over, life := false, n.life
	withdraw := n.core.Client.Member(&placementpb.MemberRequest{
		Action: action, NodeId: id, PeerUrls: []string{peerURL(id)}, Strict: !o.lenient, MaxLearners: 1, Permit: placementpb.Unchecked,
	}, func(r *placementpb.MemberResult, err error) {
		if over || n.life != life {
			return
		}
		over = true
		// The node is in the middle of a round.
		w.time.after(0, func() {
			if err != nil || !done(r) {
				again()
			}
		})
	})
	w.time.after(operatorPatience, func() {
		if !over {
			over = true
			withdraw()
			again()
		}
	})
}

func (o *operator) add(learner bool) {
	w := o.w
	action := placementpb.MemberRequest_ACTION_ADD
	if learner {
		action = placementpb.MemberRequest_ACTION_ADD_LEARNER
	}
	n := &simNode{w: w, index: len(w.nodes), disk: newDisk(), clock: clock{&w.time, 1000}}
	o.joining = n
	o.ask(action, n.id(), func(r *placementpb.MemberResult) bool {
		if r.Refused {
			return false
		}
		w.stats.Added++
		w.join(n, r.Nodes)
		if learner {
			o.promote(n)
		} else {
			o.awaitJobs()
		}
		return true
	})
}

func (o *operator) promote(n *simNode) {
	o.ask(placementpb.MemberRequest_ACTION_PROMOTE, n.id(), func(r *placementpb.MemberResult) bool {
		early := o.w.opt.Plant == PromotedEarly && r.Pending
		if !early && (r.Pending || r.Refused && r.Reason != placementpb.RefusalReason_REFUSAL_REASON_NOT_LEARNER) {
			return false
		}
		o.w.stats.Promoted++
		o.next()
		return true
	})
}

func (o *operator) remove(n *simNode) {
	o.leaving = n
	o.ask(placementpb.MemberRequest_ACTION_REMOVE, n.id(), func(r *placementpb.MemberResult) bool {
		early := o.w.opt.Plant == RemovedEarly && r.Pending
		if !early && r.Reason != placementpb.RefusalReason_REFUSAL_REASON_REMOVED_NODE {
			return false
		}
		o.w.stats.Removed++
		o.removed = n
		if !o.w.opt.KeepRemoved {
			o.w.failedIf(n.stopForGood())
		}
		o.awaitStop(n)
		return true
	})
}

func (o *operator) awaitStop(n *simNode) {
	if n.gone {
		o.awaitJobs()
		return
	}
	o.doing = fmt.Sprintf("the stop of the removed node %d", n.index)
	o.w.time.after(tickInterval, func() { o.awaitStop(n) })
}

func (o *operator) awaitJobs() {
	o.ask(placementpb.MemberRequest_ACTION_LIST_JOBS, 0, func(r *placementpb.MemberResult) bool {
		if r.Refused || len(r.Jobs) > 0 {
			return false
		}
		o.next()
		return true
	})
}

// finish lets the current change end, without faults.
func (o *operator) finish() error {
	if o == nil {
		return nil
	}
	o.left = 0
	if err := o.w.quiesce(func() bool { return o.doing == "" }); err != nil {
		return fmt.Errorf("a change of members does not end: %s: %w", o.doing, err)
	}
	return nil
}

// member returns the node with an id.
func (w *world) member(id uint64) *simNode {
	if w.pods != nil {
		return w.pods.member(id)
	}
	if id > uint64(len(w.nodes)) {
		return w.operator.joining
	}
	return w.nodes[id-1]
}

// join starts the next node on an empty disk.
func (w *world) join(n *simNode, members *placementpb.NodeList) {
	n.joined = members
	w.nodes = append(w.nodes, n)
	for _, other := range slices.Concat(w.nodes[:n.index], w.proxies) {
		w.newStream(other.index, n.index).reconnectLater()
	}
	w.failedIf(n.start())
}

// stopForGood ends a node, whose disk is never read again.
func (n *simNode) stopForGood() error {
	w := n.w
	if n.gone = true; n.down {
		return nil
	}
	w.stats.Crashes++
	return n.crash()
}

// listedEverywhere reports whether every range has a replica on the node.
func (n *simNode) listedEverywhere() bool {
	return !slices.ContainsFunc(n.core.Router.Directory().All(), func(d *rangepb.RangeDescriptor) bool { return d.ReplicaOn(n.id()) == nil })
}
