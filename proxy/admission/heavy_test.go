package admission

import (
	"testing"
	"time"
)

func tenantPut(tenant string, size int) Request {
	r := put(tenant, 1, size)
	r.Tenant = true
	return r
}

func TestHeavyCallsRestOnlyBesideAnotherTenant(t *testing.T) {
	m := &model{}
	c := m.node(Config{Window: 64 << 20})
	enter := func(r Request, wait time.Duration) *Ticket {
		t.Helper()
		began, ticket, waited := m.now, submit(t, c, r), time.Duration(-1)
		ticket.WhenDecided(func(err error) {
			if err == nil {
				waited = m.now - began
			}
		})
		if m.run(wait); waited != wait {
			t.Fatalf("waited for %v, want %v", waited, wait)
		}
		return ticket
	}
	heavy := tenantPut("a", heavyBytes)
	enter(heavy, 0)
	enter(heavy, 0)

	enter(tenantPut("b", heavyBytes), 0)
	first := enter(heavy, 0)
	enter(ForBurst(heavy.Client), 0)
	enter(put("root", 1, heavyBytes), 0)
	enter(put("root", 1, heavyBytes), 0)
	m.run(time.Millisecond)
	first.Done(true)
	enter(heavy, restFactor*time.Millisecond) // It never ends.
	enter(heavy, stuckAfter)

	m.run(sharedFor)
	enter(heavy, 0)
	enter(heavy, 0)
	if resting := c.lanes[BulkWrite].heavy; len(resting) != 0 {
		t.Errorf("tenants still rest: %v", resting)
	}
}

func TestRestingTenantDelaysNobodyAndIsNotRejected(t *testing.T) {
	m := &model{bytesPerSecond: 100e6}
	c := m.node(Config{})
	var heavy, quiet load
	m.loop(c, tenantPut("quiet", 80<<10), 1, &quiet)
	m.loop(c, tenantPut("heavy", 1400<<10), 40, &heavy)
	m.run(20 * time.Second)
	if share := heavy.cost * 100 / (heavy.cost + quiet.cost); share < 5 || share > 15 || heavy.rejected > 0 {
		t.Errorf("the heavy calls take %d%% of the capacity, and %d were rejected", share, heavy.rejected)
	}
	if quiet.slowest > 20*time.Millisecond {
		t.Errorf("the quiet tenant waits for %v, which is more than one heavy call", quiet.slowest)
	}
}

// The host's burst waits outside the turns, and must not claim them afterwards.
func TestAPassedClientGainsNoCredit(t *testing.T) {
	m := &model{bytesPerSecond: 100e6}
	c := m.node(Config{MaxBytes: 32 << 20})
	write := put("host", 1, 100<<10)
	write.Origin = InProcess
	var stalled []*Ticket
	for range 80 {
		stalled = append(stalled, submit(t, c, write))
	}
	m.run(10 * time.Second)
	var host, other load
	m.loop(c, write, 200, &host)
	m.loop(c, put("other", 2, 100<<10), 50, &other)
	m.run(10 * time.Second)
	for _, ticket := range stalled {
		ticket.Done(false)
	}
	host, other = load{}, load{}
	m.run(time.Second)
	if other.served < host.served*3/4 || host.served < other.served*3/4 {
		t.Errorf("the host has had %d turns, and the other client %d", host.served, other.served)
	}
}
