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
	// arrivals has the tickets that may expire, oldest first.
	arrivals list.List
	length   int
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
	// cost is the sum over all tickets below.
	cost int64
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
	if t.mayExpire() {
		t.inOrder = q.arrivals.PushBack(t)
	}
	q.length++
	q.settle(flow, t.cost)
}

// take removes the ticket that first has returned, and charges its cost to its flow and its sender.
func (q *queue) take(t *Ticket) {
	for b := t.flow; b.Parent() != nil; b = b.Parent() {
		b.Charge()
	}
	q.remove(t)
}

func (q *queue) remove(t *Ticket) {
	flow := t.flow
	flow.Value.tickets.Remove(t.inFlow)
	if t.inOrder != nil {
		q.arrivals.Remove(t.inOrder)
	}
	t.flow, t.inFlow, t.inOrder = nil, nil, nil
	q.length--
	q.settle(flow, -t.cost)
	if flow.Value.cost == 0 {
		delete(q.flows, t.flowKey())
	}
	if flow.Parent().Value.cost == 0 {
		delete(q.senders, t.sender())
	}
	if q.length == 0 {
		q.senders, q.flows = nil, nil // a map does not shrink after a burst
	}
}

// settle restores the order after the tickets of a flow have changed by a cost.
func (q *queue) settle(b *branch, cost int64) {
	for ; b.Parent() != nil; b = b.Parent() {
		if b.Value.cost += cost; b.Value.cost == 0 {
			b.Remove()
			continue
		}
		b.SetNext(head(b).cost)
	}
	b.Value.cost += cost
}

// oldest returns the ticket that may expire and has waited longest, or nil.
func (q *queue) oldest() *Ticket {
	if e := q.arrivals.Front(); e != nil {
		return e.Value.(*Ticket)
	}
	return nil
}

// ahead returns at most how much cost is served before a new request, if all flows stay backlogged.
func (q *queue) ahead(t *Ticket) int64 {
	cost := t.cost
	if flow := q.flows[t.flowKey()]; flow != nil {
		cost += flow.Value.cost
	}
	if sender := q.senders[t.sender()]; sender != nil {
		cost = min(cost*int64(sender.Len()), sender.Value.cost+t.cost)
	}
	return min(cost*int64(q.root.Len()), q.root.Value.cost)
}
