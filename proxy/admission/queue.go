package admission

import "container/list"

// queue orders waiting tickets by self-clocked fair queueing, on two levels: between senders,
// and between the flows of a sender. A flow is first in, first out.
type queue struct {
	root   branch
	length int
}

// sender is a principal, for its requests of one pace.
type sender struct {
	principal string
	pace      pace
}

func (t *Ticket) sender() sender { return sender{t.Client.Principal, t.pace} }

// flowKey names a flow. The key of a sender's branch has only the sender.
type flowKey struct {
	sender
	connection uint64
	large      bool
	spared     bool
}

// branch is the root, a sender or a flow. Only those with waiting tickets exist. The value of a flow has its tickets.
type branch = Flow[flowKey, list.List]

// head returns the ticket that the branch would serve next.
func head(b *branch) *Ticket {
	for b.Len() > 0 {
		b = b.First()
	}
	if e := b.Value.Front(); e != nil {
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
	if !mayGo(b.Key.sender) {
		b = q.root.FirstOf(func(key flowKey, _ *list.List) bool { return mayGo(key.sender) })
	}
	if b == nil {
		return nil
	}
	return head(b)
}

// push adds a ticket to its flow.
func (q *queue) push(t *Ticket) {
	t.flow = q.root.Child(flowKey{sender: t.sender()}).Child(flowKey{t.sender(), t.Client.Connection, t.large, t.Spared})
	if t.resumed {
		t.inFlow = t.flow.Value.PushFront(t)
	} else {
		t.inFlow = t.flow.Value.PushBack(t)
	}
	q.length++
	reorder(t.flow)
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
	t.flow.Value.Remove(t.inFlow)
	reorder(t.flow)
	t.flow, t.inFlow = nil, nil
	q.length--
	if t.stopExpiry != nil {
		t.stopExpiry()
	}
}

// reorder tells a flow and its sender what they would serve next, and removes those that are empty.
func reorder(flow *branch) {
	for b := flow; b.Parent() != nil; b = b.Parent() {
		if next := head(b); next != nil {
			b.SetNext(next.cost)
		} else {
			b.Remove()
		}
	}
}
