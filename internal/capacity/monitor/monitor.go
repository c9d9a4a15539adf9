// Package monitor measures how long a node's own work waits for the CPU, the disk and the peers. It never waits for
// another node, or takes distance for load.
package monitor

import (
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/load"
)

// The code in monitor*.go measures how long a node's own work waits for the CPU, the disk and the peers. It
// reads nothing but a clock and what it is told. docs/internals/load.md describes the design.

const (
	// A tick lasts at least tickLength. Its samples give the shares of the next one.
	tickLength = time.Second
	// probeInterval separates two probes of the CPU. It drifts against the node's periodic work.
	probeInterval = 97 * time.Millisecond
	// A node that uses less than quietShare of its CPU and does not wait for it is probed once in a tick.
	quietShare = 0.15
)

// Sources is what a Monitor reads once in a tick. Its functions must not block.
type Sources struct {
	// Cores is what the process may use, which can be a fraction.
	Cores float64
	// CPUTime returns the process's CPU time for each of those cores.
	CPUTime func() time.Duration
	// Disk returns the bytes written so far, and whether flushes or LSM compactions are behind.
	Disk func() (written uint64, behind bool)
	// Peers returns the other members that are reachable.
	Peers func() []uint64
	// Ticked is told after each tick whether the link is full.
	Ticked func(elapsed time.Duration, linkFull bool)
}

// Totals are the times for which each resource has been saturated.
type Totals struct{ CPU, Disk, Link time.Duration }

// Monitor is the measure of one node's load. The zero value finds no load until it is started. It
// is safe for concurrent use.
type Monitor struct {
	cpu  cpu
	link link

	mu sync.Mutex
	// now is nil before Start.
	now  func() time.Time
	disk disk
	// shares are those of the last tick. totals has them up to counted.
	shares  load.Shares
	totals  Totals
	counted time.Time
}

// Start measures until the group stops.
func (m *Monitor) Start(g *background.Group, from Sources) {
	g.Go(func(t *background.Task) {
		m.begin(g.Now, from)
		began, interval := t.Now(), probeInterval
		for m.cpu.probe(t, interval, from) {
			if elapsed := t.Now().Sub(began); elapsed >= tickLength {
				began, interval = t.Now(), probeInterval
				if m.tick(elapsed, from).CPU < quietShare {
					interval = t.OnGrid(tickLength * 11 / 10)
				}
				from.Ticked(elapsed, m.LinkFull())
			}
		}
	})
}

func (m *Monitor) begin(now func() time.Time, from Sources) {
	m.cpu.used = from.CPUTime()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.now, m.counted = now, now()
}

// tick turns the samples since the last one into shares.
func (m *Monitor) tick(elapsed time.Duration, from Sources) load.Shares {
	written, behind := from.Disk()
	reachable := from.Peers()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.countLocked()
	m.shares.Disk = m.disk.tick(elapsed, written, behind)
	m.shares.Link = m.link.tick(elapsed, reachable)
	m.shares.CPU = m.cpu.tick(elapsed, m.LinkFull())
	return m.shares
}

// countLocked extends the totals to the present.
func (m *Monitor) countLocked() {
	now := m.now()
	elapsed := float64(now.Sub(m.counted))
	m.counted = now
	m.totals.CPU += time.Duration(m.shares.CPU * elapsed)
	m.totals.Disk += time.Duration(m.shares.Disk * elapsed)
	m.totals.Link += time.Duration(m.shares.Link * elapsed)
}

// Totals returns sums that grow like the time while their resource is saturated.
func (m *Monitor) Totals() Totals {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.now != nil {
		m.countLocked()
	}
	return m.totals
}

// queue sums the time in which some work was waiting, from waits that may overlap.
type queue struct {
	// waited is the sum since the last take. It covers all waits up to counted.
	waited  time.Duration
	counted time.Time
}

// add takes a wait that ends now.
func (q *queue) add(now time.Time, wait time.Duration) {
	if wait = min(wait, now.Sub(q.counted)); wait > 0 {
		q.waited += wait
		q.counted = now
	}
}

// take returns the share of the elapsed time with a queue, and begins a new sum.
func (q *queue) take(elapsed time.Duration) float64 {
	share := min(float64(q.waited)/float64(elapsed), 1)
	q.waited = 0
	return share
}
