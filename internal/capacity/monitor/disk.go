package monitor

import "time"

const (
	// A sync waits once it has taken twice the disk's own latency, plus syncSlack.
	syncSlack = 10 * time.Millisecond
	// Syncs of less than lightBytes on average show the disk's own latency, and wait for no bandwidth.
	lightBytes = 8 << 10
)

// disk measures how long syncs wait behind other writes. A disk that only has a high latency has no queue.
type disk struct {
	queue queue
	// latency is the disk's own, or 0 before the first sync. fastest and syncs are those of this tick.
	latency, fastest time.Duration
	syncs            uint64
	// written is the bytes up to the last tick.
	written uint64
}

// Synced takes a sync that has just ended.
func (m *Monitor) Synced(took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.now != nil {
		m.disk.synced(m.now(), took)
	}
}

func (d *disk) synced(now time.Time, took time.Duration) {
	if d.latency == 0 || took < d.latency {
		d.latency = took
	}
	if d.syncs == 0 || took < d.fastest {
		d.fastest = took
	}
	d.syncs++
	d.queue.add(now, took-2*d.latency-syncSlack)
}

// tick returns the share of the elapsed time with a queue. An engine that is behind is one too.
func (d *disk) tick(elapsed time.Duration, written uint64, behind bool) float64 {
	share := d.queue.take(elapsed)
	if written-d.written < d.syncs*lightBytes {
		d.latency, share = d.fastest, 0
	}
	d.written, d.syncs = written, 0
	if behind {
		return 1
	}
	return share
}
