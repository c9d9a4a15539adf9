package monitor

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

const ms = time.Millisecond

func at(d time.Duration) time.Time { return time.Unix(1e9, 0).Add(d) }

func TestDiskIsBusyOnlyWithAQueue(t *testing.T) {
	for _, c := range []struct {
		name string
		// The disk's first sync takes 1 ms, and the others follow each other.
		took      func(i int) time.Duration
		bytes     uint64
		saturated bool
	}{
		{"short of bandwidth", func(int) time.Duration { return 100 * ms }, 1 << 20, true},
		{"distant", func(int) time.Duration { return 100 * ms }, 100, false},
		{"jittery", func(i int) time.Duration { return time.Duration(1+i%8) * ms }, 1 << 20, false},
		{"slow and uneven", func(i int) time.Duration { return time.Duration(2+i*37%58) * ms }, 100, false},
		{"stalled once", func(i int) time.Duration { return ms + time.Duration(1-min(i, 1))*9*time.Second }, 1 << 20, false},
	} {
		var d disk
		var g load.Gauge
		var written uint64
		d.synced(at(0), ms)
		i, end := 0, c.took(0)
		for tick := time.Second; tick <= 11*time.Second; tick += time.Second {
			for ; end <= tick; end += c.took(i) {
				d.synced(at(end), c.took(i))
				written += c.bytes
				i++
			}
			g.Record(load.Shares{Disk: d.tick(time.Second, written, false)}, nil)
		}
		peak := load.PeakOf(g.Utilization())
		if c.saturated && (peak.Percent < load.Saturated || peak.Resource != load.Disk) || !c.saturated && peak.Percent >= load.Busy {
			t.Errorf("%s: %v", c.name, peak)
		}
	}
}

func TestLinkIsFullOnlyWithAStandingQueueToSeveralPeers(t *testing.T) {
	for _, c := range []struct {
		name      string
		roundTrip time.Duration
		// wait is that of a sample. Each of two peers has one in 50 ms.
		wait func(peer uint64, now time.Duration) time.Duration
		full bool
	}{
		{"a standing queue", ms, func(uint64, time.Duration) time.Duration { return 30 * ms }, true},
		{"a standing queue at a distance", 150 * ms, func(uint64, time.Duration) time.Duration { return 400 * ms }, true},
		{"one slow peer", ms, func(peer uint64, _ time.Duration) time.Duration { return time.Duration(peer) * time.Second }, false},
		{"a distant, jittery path", 150 * ms, func(_ uint64, now time.Duration) time.Duration { return now % (150 * ms) }, false},
		{"a burst in each second", ms, func(_ uint64, now time.Duration) time.Duration { return until(now%time.Second, 300*ms) }, false},
		{"slow start", 150 * ms, func(_ uint64, now time.Duration) time.Duration { return until(now, 2*time.Second) }, false},
	} {
		var m Monitor
		found := false
		for now := 50 * ms; now <= 10*time.Second; now += 50 * ms {
			for peer := range uint64(2) {
				m.link.delivered(at(now), peer, 16<<10, c.wait(peer, now), c.roundTrip)
			}
			if now%time.Second == 0 {
				m.link.tick(time.Second, nil)
				found = found || m.LinkFull()
			}
		}
		if found != c.full || m.LinkFull() != c.full {
			t.Errorf("%s: full at some time: %t, and at the end: %t", c.name, found, m.LinkFull())
		}
		for range fullTicks {
			m.link.tick(time.Second, nil)
		}
		if m.LinkFull() {
			t.Errorf("%s: an idle link stays full", c.name)
		}
	}
}

func TestLongWaitsFillTheLinkBeforeTheTickEnds(t *testing.T) {
	for name, c := range map[string]struct {
		waits     [2]time.Duration
		roundTrip time.Duration
		gap       time.Duration
		full      bool
	}{
		"two peers":     {[2]time.Duration{300 * ms, 300 * ms}, ms, sampleSpan, true},
		"one slow peer": {[2]time.Duration{time.Second, 30 * ms}, ms, sampleSpan, false},
		"slow start":    {[2]time.Duration{1500 * ms, 1500 * ms}, 150 * ms, sampleSpan, false},
		"a short pause": {[2]time.Duration{300 * ms, 300 * ms}, ms, ms, false},
	} {
		var m Monitor
		for i := range uint64(4) {
			m.link.delivered(at(time.Duration(i)*c.gap), 2+i%2, 16<<10, c.waits[i%2], c.roundTrip)
		}
		if m.LinkFull() != c.full {
			t.Errorf("%s: full is %t", name, m.LinkFull())
		}
	}
}

func TestQueueToTheOnlyReachablePeerFillsTheLink(t *testing.T) {
	for _, c := range []struct {
		reachable []uint64
		full      bool
	}{{[]uint64{2}, true}, {[]uint64{2, 3}, false}, {[]uint64{3}, false}, {nil, false}} {
		var m Monitor
		var now time.Duration
		from := Sources{
			Cores: 1, CPUTime: func() time.Duration { return 0 }, Disk: func() (uint64, bool) { return 0, false },
			Peers: func() []uint64 { return c.reachable },
		}
		m.begin(func() time.Time { return at(now) }, from)
		for now = 50 * ms; now <= 3*time.Second; now += 50 * ms {
			m.Delivered(2, 16<<10, 100*ms, ms)
			if now%time.Second == 0 {
				m.tick(time.Second, from)
			}
		}
		if m.LinkFull() != c.full {
			t.Errorf("a queue to peer 2, with %v reachable: full is %t", c.reachable, m.LinkFull())
		}
	}
}

func TestDelayOfFewBytesIsDistance(t *testing.T) {
	var m Monitor
	for now := 50 * ms; now <= 10*time.Second; now += 50 * ms {
		for peer := range uint64(2) {
			m.link.delivered(at(now), peer, 100, 19*ms, 2*ms)
		}
		if now%time.Second == 0 && m.link.tick(time.Second, nil) > 0 {
			t.Fatalf("2 KB/s fill the link after %v", now)
		}
	}
	if waited, distance := m.link.delivered(at(11*time.Second), 0, 100, 19*ms, 2*ms); waited || !distance {
		t.Errorf("few late bytes: waited %t, distance %t", waited, distance)
	}
	if waited, distance := m.link.delivered(at(11*time.Second), 0, 64<<10, 100*ms, 2*ms); !waited || distance {
		t.Errorf("a queue that follows: waited %t, distance %t", waited, distance)
	}
}

// until returns the wait in a queue that grows up to a time, and is empty from then on.
func until(now, end time.Duration) time.Duration {
	if now > end {
		return 0
	}
	return now
}

func TestCPUShareCountsUseAndWaits(t *testing.T) {
	for _, c := range []struct {
		name string
		// A probe comes every 100 ms. lateOfTen of them wait.
		used      time.Duration
		lateOfTen int
		share     float64
		idle      bool
	}{
		{"half used", 50 * ms, 0, 0.5, true},
		{"its quota is used up", 100 * ms, 0, 1, false},
		{"starved by a neighbour", 5 * ms, 6, 1, false},
		{"disturbed by a neighbour", 5 * ms, 2, 0.35, false},
		{"throttled within its quota", 60 * ms, 5, 0.6, false},
		{"idle beside a neighbour", ms / 10, 10, 0.001, false},
	} {
		var m Monitor
		var used time.Duration
		from := Sources{Cores: 2, CPUTime: func() time.Duration { return used }}
		for i := range 10 {
			used += c.used
			wait := ms
			if i < c.lateOfTen {
				wait = 20 * ms
			}
			m.cpu.sample(at(time.Duration(i)*100*ms), 100*ms, wait, from)
		}
		if share := m.cpu.tick(time.Second, false); share != c.share || (m.IdleCores() >= 0.5 && !m.CPUContended()) != c.idle {
			t.Errorf("%s: a share of %.2f, and %.2f idle cores", c.name, share, m.IdleCores())
		}
	}
}

func TestLatenessIsNoLoadWhileTheLinkIsFull(t *testing.T) {
	c := cpu{busy: 100 * ms, late: time.Second}
	if share := c.tick(time.Second, true); share != 0.1 {
		t.Errorf("a share of %.2f", share)
	}
}

func TestTotalsGrowLikeTheTimeWhileSaturated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var m Monitor
		g, began := background.NewGroup(background.System{}), time.Now()
		defer g.Wait()
		defer g.Stop()
		m.Start(g, Sources{
			Cores: 1, CPUTime: func() time.Duration { return time.Since(began) / 2 }, Disk: func() (uint64, bool) { return 0, true },
			Peers: func() []uint64 { return nil }, Ticked: func(time.Duration, bool) {},
		})
		<-time.After(2 * time.Second)
		before := m.Totals()
		<-time.After(10 * time.Second)
		after := m.Totals()
		if cpu, disk := (after.CPU - before.CPU).Round(ms), (after.Disk - before.Disk).Round(ms); cpu != 5*time.Second || disk != 10*time.Second || after.Link != 0 {
			t.Errorf("in ten seconds: CPU %v, disk %v, link %v", cpu, disk, after.Link)
		}
	})
}

func TestTheLongestWaitCountsAtOnceAndFades(t *testing.T) {
	var m Monitor
	from := Sources{Cores: 1, CPUTime: func() time.Duration { return 0 }}
	m.cpu.sample(time.Time{}, probeInterval, time.Second, from)
	first := m.LongestCPUWait()
	for range 150 {
		m.cpu.sample(time.Time{}, probeInterval, 0, from)
	}
	if later := m.LongestCPUWait(); first != time.Second || later > 10*time.Millisecond {
		t.Errorf("it is %v, and %v after timely probes", first, later)
	}
}
