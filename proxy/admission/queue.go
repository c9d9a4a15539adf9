package admission

import "container/list"

// queue orders waiting tickets by self-clocked fair queueing, on two levels: between senders,
// and between the flows of a sender. A flow is first in, first out.
type queue struct {
	root   branch
	length int
	// newcomers counts the flows that have not been served yet.
	newcomers int
}

// turnReads is how many small reads a flow's turn covers. Their responses then share the packets of one
// connection, and so do the requests that follow them.
const turnReads = 16

// backlog is the tickets of a flow, and the number that it has been served.
type backlog struct {
	list.List
	served int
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
type branch = Flow[flowKey, backlog]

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
		b = q.root.FirstOf(func(key flowKey, _ *backlog) bool { return mayGo(key.sender) })
	}
	if b == nil {
		return nil
	}
	return head(b)
}

// push adds a ticket to its flow.
func (q *queue) push(t *Ticket) {
	t.flow = q.root.Child(flowKey{sender: t.sender()}).Child(flowKey{t.sender(), t.Client.Connection, t.large, t.Spared})
	if t.flow.Value.Len() == 0 {
		q.newcomers++
	}
	if t.resumed {
		t.inFlow = t.flow.Value.PushFront(t)
	} else {
		t.inFlow = t.flow.Value.PushBack(t)
	}
	q.length++
	reorder(t.flow)
}

// take removes the ticket that first has returned, and charges its cost to its sender. Its flow keeps the turn for
// several small reads, unless a newcomer would have to wait for them.
func (q *queue) take(t *Ticket) {
	flow := &t.flow.Value
	flow.served++
	if flow.served == 1 {
		q.newcomers--
	}
	isSmallRead := t.lane == Read && t.cost <= listCost
	if !isSmallRead || q.newcomers > 0 || flow.served%turnReads == 0 {
		t.flow.Charge()
	}
	t.flow.Parent().Charge()
	q.remove(t)
}

// remove takes a ticket out of the queue, and ends its time limit.
func (q *queue) remove(t *Ticket) {
	flow := &t.flow.Value
	flow.Remove(t.inFlow)
	if flow.Len() == 0 && flow.served == 0 {
		q.newcomers--
	}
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
