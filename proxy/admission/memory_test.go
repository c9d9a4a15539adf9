package admission

import (
	"errors"
	"testing"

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
