package simulation

import (
	"fmt"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/mvcc"
)

// closedLoop has each client put its own key so many times, and returns the simulated time.
func (m *meter) closedLoop(clients, each int) time.Duration {
	left := clients * each
	var put func(client, n int)
	put = func(client, n int) {
		req := putOf(keyIn(client%budgetRanges, fmt.Sprint("client", client)), 0)
		req.Put.Value = make([]byte, 256)
		m.node.front().Router.Start(req, inline, func(_ *mvcc.Result, err error) {
			must(m.t, err)
			if left--; n > 1 {
				put(client, n-1)
			}
		})
	}
	for client := range clients {
		put(client, each)
	}
	return m.w.until(m.t, time.Minute, "the puts", func() bool { return left == 0 })
}

// Raises of the bound take a round trip. They must stay ahead of the writes however long that is (R2).
func TestBoundDoesNotLimitTheWriteRate(t *testing.T) {
	t.Parallel()
	for _, trip := range []time.Duration{roundTrip, 8 * roundTrip} {
		m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}})
		m.w.net.opt.MinDelay, m.w.net.opt.MaxDelay = trip/2, trip/2
		const clients, each = 200, 12
		m.closedLoop(clients, 5)
		if trips := float64(m.closedLoop(clients, each)) / float64(trip) / each; trips > 1.1 {
			t.Errorf("with a round trip of %v, a put of one of %d clients takes %.2f of them", trip, clients, trips)
		}
	}
}

// TestWorkBudget bounds what a put of 256 B costs three members together. The counts are exact for
// a seed, and the budgets leave a margin for changes of the schedule.
func TestWorkBudget(t *testing.T) {
	t.Parallel()
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}})
	messages, deliver := 0.0, m.w.net.deliver
	m.w.net.deliver = func(from, to int, msg any) {
		for _, sent := range msg.(*frame).messages {
			if kind := sent.GetType(); kind == raftpb.MsgApp || kind == raftpb.MsgAppResp {
				messages++
			}
		}
		deliver(from, to, msg)
	}
	type work = map[string]float64
	read := func() work {
		sum := work{"appends and their responses": messages}
		for _, n := range m.w.nodes {
			s := n.core.Store.Stats()
			sum["syncs"] += float64(s.Syncs)
			sum["WAL bytes"] += float64(s.BatchBytes)
		}
		return sum
	}
	for _, tc := range []struct {
		clients, each int
		budget        work
	}{
		{1, 200, work{"appends and their responses": 6.9, "syncs": 3.25, "WAL bytes": 2190}},
		{64, 20, work{"appends and their responses": 0.86, "syncs": 0.1, "WAL bytes": 1900}},
	} {
		m.closedLoop(tc.clients, 5)
		before := read()
		m.closedLoop(tc.clients, tc.each)
		for name, after := range read() {
			if got := (after - before[name]) / float64(tc.clients*tc.each); got == 0 || got > tc.budget[name] {
				t.Errorf("%d clients: %.3f %s per put, and the budget is %v", tc.clients, got, name, tc.budget[name])
			}
		}
	}
}
