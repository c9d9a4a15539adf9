package admission

import (
	"errors"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
)

func TestPrincipalThatFillsEveryLaneLeavesMemory(t *testing.T) { wantMemoryBeside(t, 20, "flood") }

func TestSeveralPrincipalsLeaveMemory(t *testing.T) { wantMemoryBeside(t, 2, "a", "b", "c") }

// wantMemoryBeside fills every lane for each flood, and then wants so many requests admitted in each.
func wantMemoryBeside(t *testing.T, requests int, floods ...string) {
	m := memory{limit: 32 << 20}
	lanes := []Lane{BulkWrite, Write, Read}
	for i := range len(floods) * len(lanes) {
		l, flood := lanes[i%len(lanes)], floods[i/len(lanes)]
		for connection := uint64(1); ; connection++ {
			r := ForLease(mvcc.Client{Principal: flood, Connection: connection}, l)
			if !m.admits(&r) {
				break
			}
			m.add(&r, r.bytes)
		}
	}
	for _, l := range lanes {
		for i := range requests {
			r := ForLease(mvcc.Client{Principal: "quiet"}, l)
			if !m.admits(&r) {
				t.Fatalf("request %d of a quiet principal is rejected in lane %v, with %d bytes held", i, l, m.principals.Total())
			}
			m.add(&r, r.bytes)
		}
	}
}

// A server with 1 GiB has 64 MiB for requests.
func TestABurstOfSmallRequestsUsesSpareMemory(t *testing.T) {
	const limit, clients = 64 << 20, 10_000
	for _, connections := range []uint64{1, 200, clients} {
		spare := true
		c := (&model{}).node(Config{MaxBytes: limit, HasSpareMemory: func() bool { return spare }})
		list := listOf("host")
		for i := range uint64(clients) {
			list.Client.Connection = i % connections
			submit(t, c, list)
		}
		if _, err := c.Submit(put("host", 0, 16<<20)); !errors.Is(err, ErrMemoryFull) {
			t.Errorf("a large write: %v", err)
		}
		spare = false
		if _, err := c.Submit(list); !errors.Is(err, ErrMemoryFull) {
			t.Errorf("without spare memory: %v", err)
		}
		spare = true
		fill(c, list)
		if _, held := c.Stats(); held > limit+maxBurstBytes {
			t.Errorf("a flood holds %d bytes", held)
		}
	}
}

// The server is slow, so its window does not grow, and the last list waits for longer than a get may.
func TestClientsThatAllListAtOnceAreServed(t *testing.T) {
	const clients, latency = 10_000, 100 * time.Millisecond
	m := &model{}
	c := m.node(Config{MaxBytes: 64 << 20, HasSpareMemory: func() bool { return true }})
	served := 0
	for i := range uint64(clients) {
		list := listOf("host")
		list.Client.Connection = i % 200
		ticket := submit(t, c, list)
		ticket.WhenDecided(func(err error) {
			if err != nil {
				return
			}
			m.after(latency, func() {
				served++
				ticket.Done(false)
			})
		})
	}
	if m.run(time.Minute); served != clients {
		t.Errorf("%d of %d lists are served", served, clients)
	}
}
