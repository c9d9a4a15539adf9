package admission

import (
	"slices"
	"testing"
)

// pushLists queues some lists on one connection.
func pushLists(q *queue, connection uint64, n int) (last *Ticket) {
	for range n {
		last = &Ticket{Request: listOf("host")}
		last.Client.Connection = connection
		q.push(last)
	}
	return last
}

// serve takes some tickets, and returns their connections.
func serve(q *queue, n int) (connections []uint64) {
	for range n {
		t := q.first(func(sender) bool { return true })
		q.take(t)
		connections = append(connections, t.Client.Connection)
	}
	return connections
}

func TestABackloggedConnectionIsServedInTurnsOfSeveralReads(t *testing.T) {
	const connections = 10
	var q queue
	for c := range uint64(connections) {
		pushLists(&q, c, 10*turnReads)
	}
	q.remove(pushLists(&q, connections, 1)) // It leaves before its turn.
	serve(&q, connections*turnReads)
	order := serve(&q, connections*turnReads)
	if turns := slices.Compact(slices.Clone(order)); len(turns) > connections+1 || len(turns) < connections {
		t.Errorf("the connections are served in the order %v", order)
	}
}

func TestANewConnectionWaitsForOneReadOfEachOther(t *testing.T) {
	const connections = 10
	for served := range 2 * connections * turnReads {
		var q queue
		for c := range uint64(connections) {
			pushLists(&q, c, 10*turnReads)
		}
		serve(&q, served)
		pushLists(&q, connections, 1)
		if order := serve(&q, 2*connections); !slices.Contains(order, connections) {
			t.Fatalf("after %d reads, a new connection waits for more than %v", served, order)
		}
	}
}
