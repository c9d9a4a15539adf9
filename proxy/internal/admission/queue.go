package admission

import (
	"container/list"

	"github.com/hawser-kv/hawser/proxy/internal/fairshare"
)

// queue orders waiting tickets by self-clocked fair queueing, on two levels: between senders,
// and between the flows of a sender. A flow is first in, first out.
type queue struct {
	root    branch
	senders map[sender]*branch
	flows   map[flowKey]*branch
	length  int
}

// sender is a principal, for its requests of one pace.
type sender struct {
	principal string
	pace      pace
}

func (t *Ticket) sender() sender { return sender{t.Client.Principal, t.pace} }

type flowKey struct {
	sender
	connection uint64
	tier       tier
	spared     bool
}

func (t *Ticket) flowKey() flowKey { return flowKey{t.sender(), t.Client.Connection, t.tier, t.Spared} }

// branch is the root, a sender or a flow. Only those with waiting tickets exist.
type branch = fairshare.Flow[backlog]

type backlog struct {
	// sender is set for the branch of one.
	sender sender
	// tickets are those of a flow.
	tickets list.List
}

// head returns the ticket that the branch would serve next.
func head(b *branch) *Ticket {
	for b.Len() > 0 {
		b = b.First()
	}
	if e := b.Value.tickets.Front(); e != nil {
		return e.Value.(*Ticket)
	}
	return nil
}

// first returns the next ticket of the senders that may go, or nil.
func (q *queue) first(mayGo func(sender) bool) *Ticket {
	if q.length == 0 {
		return nil
	}
	b := q.root.First()
	if !mayGo(b.Value.sender) {
		b = q.root.FirstOf(func(b *backlog) bool { return mayGo(b.sender) })
	}
	if b == nil {
		return nil
	}
	return head(b)
}

// push adds a ticket to its flow.
func (q *queue) push(t *Ticket) {
	if q.flows == nil {
		q.senders, q.flows = map[sender]*branch{}, map[flowKey]*branch{}
	}
	key := t.flowKey()
	flow := q.flows[key]
	if flow == nil {
		parent := q.senders[key.sender]
		if parent == nil {
			parent = q.root.Add()
			parent.Value.sender = key.sender
			q.senders[key.sender] = parent
		}
		flow = parent.Add()
		q.flows[key] = flow
	}
	if t.flow = flow; t.resumed {
		t.inFlow = flow.Value.tickets.PushFront(t)
	} else {
		t.inFlow = flow.Value.tickets.PushBack(t)
	}
	q.length++
	q.reorder(flow)
}

// take removes the ticket that first has returned, and charges its cost to its flow and its sender.
func (q *queue) take(t *Ticket) {
	for b := t.flow; b.Parent() != nil; b = b.Parent() {
		b.Charge()
	}
	q.remove(t)
}

// remove takes a ticket out of the queue, and ends its time limit.
func (q *queue) remove(t *Ticket) {
	flow := t.flow
	flow.Value.tickets.Remove(t.inFlow)
	if t.stopExpiry != nil {
		t.stopExpiry()
	}
	t.flow, t.inFlow = nil, nil
	q.length--
	q.reorder(flow)
	if head(flow) == nil {
		delete(q.flows, t.flowKey())
	}
	if flow.Parent().Len() == 0 {
		delete(q.senders, t.sender())
	}
	if q.length == 0 {
		q.senders, q.flows = nil, nil // a map does not shrink after a burst
	}
}

// reorder tells a flow and its sender what they would serve next, and removes those that are empty.
func (q *queue) reorder(flow *branch) {
	for b := flow; b.Parent() != nil; b = b.Parent() {
		if next := head(b); next != nil {
			b.SetNext(next.cost)
		} else {
			b.Remove()
		}
	}
}
