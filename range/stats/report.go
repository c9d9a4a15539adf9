package stats

import (
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// maxReportRanges bounds the ranges of one report.
	maxReportRanges = 2000
	// rateShare is the change of a rate, one part in so many, that is worth a report.
	rateShare = 10
)

// reporter is the progress of the reports in one session.
type reporter struct {
	session [2]uint64
	// next is the position of the replica at which a full report stopped.
	next int
}

// updateSizes brings the size of every replica up to date.
func (m *Monitor) updateSizes() {
	m.sizes.measure(m.replicas)
	large := map[uint64]int64{}
	for _, r := range m.replicas {
		if !r.size.measured {
			large[r.desc.RangeId] = -1
		} else if r.size.bytes > m.sizes.target {
			large[r.desc.RangeId] = r.size.bytes
		}
	}
	m.inbox.Lock()
	defer m.inbox.Unlock()
	m.inbox.large = large
}

// Bytes returns the size of a local replica as of the last tick, or 0 if it is below a bucket.
func (m *Monitor) Bytes(rangeID uint64) (size int64, measured bool) {
	m.inbox.Lock()
	defer m.inbox.Unlock()
	size = m.inbox.large[rangeID]
	return max(size, 0), m.inbox.large != nil && size >= 0
}

// report sends the replicas that have changed. A periodic report is sent even without any.
func (m *Monitor) report(periodic bool) {
	m.updateSizes()
	session, ok := m.cfg.Node.Session()
	if !ok {
		return
	}
	if session != m.reporter.session {
		m.reporter = reporter{session: session}
		for _, r := range m.replicas {
			r.reported = nil
		}
	}
	var elapsed time.Duration
	for _, d := range m.durations {
		if d <= 0 {
			d = tickInterval
		}
		elapsed += d
	}
	var ranges []*placementpb.RangeStats
	for i := range m.replicas {
		at := (m.reporter.next + i) % len(m.replicas)
		if len(ranges) == maxReportRanges {
			m.reporter.next = at
			break
		}
		r := m.replicas[at]
		if !r.size.measured {
			continue
		}
		size, w := uint64(r.size.bytes), &r.load
		writes, writeBytes := w.rate(w.sum.writes, elapsed), w.rate(w.sum.writeBytes, elapsed)
		if w.missing == windowTicks {
			writes, writeBytes = r.recent.rates()
		}
		reads, readBytes := w.rate(w.sum.reads, elapsed), w.rate(w.sum.readBytes, elapsed)
		even := m.ticks < r.split.evenUntil
		if o := r.reported; o != nil && o.Epoch == r.desc.Epoch && o.Bytes == size && o.Overloaded == r.overloaded && o.Indivisible == r.split.verdict && o.EvenlyLoaded == even &&
			near(o.WritesPerSecond, writes) && near(o.WriteBytesPerSecond, writeBytes) && near(o.ReadsPerSecond, reads) && near(o.ReadBytesPerSecond, readBytes) {
			continue
		}
		r.reported = &placementpb.RangeStats{
			RangeId: r.desc.RangeId, Epoch: r.desc.Epoch, Bytes: size, Overloaded: r.overloaded, Indivisible: r.split.verdict, EvenlyLoaded: even,
			WritesPerSecond: writes, WriteBytesPerSecond: writeBytes, ReadsPerSecond: reads, ReadBytesPerSecond: readBytes,
		}
		ranges = append(ranges, r.reported)
	}
	if periodic || len(ranges) > 0 {
		m.cfg.Node.Report(ranges)
	}
}

func near(a, b float32) bool { return max(a-b, b-a) <= max(a, b)/rateShare }
