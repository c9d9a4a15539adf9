package kube

import (
	"errors"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const sampleEvery = 2 * time.Second

// cost is what a period of the workload has used, summed over the members.
type cost struct {
	// These are per write. busiestMicros is the CPU time of one member, and readBytes shows whether the page cache held the store.
	micros, busiestMicros, writtenBytes, readBytes float64
	// These are means over the period. Resident memory includes mapped files, and anonymous memory does not.
	diskMB, residentMiB, anonymousMiB float64
	// peakMiB is the largest sample of resident memory.
	peakMiB float64
}

// meter measures a cost from samples.
type meter struct {
	cluster     *harness.Cluster
	first, last harness.Usages
	samples     float64
	// sum has the sums of the samples in place of their means.
	sum cost
	err error
}

func startMeter(c *harness.Cluster) *meter {
	m := &meter{cluster: c}
	m.sample()
	m.first = m.last
	return m
}

func (m *meter) sample() {
	used, err := m.cluster.Usages()
	m.last = used
	m.err = errors.Join(m.err, err)
	resident := float64(used.Sum().ResidentBytes) / (1 << 20)
	m.samples++
	m.sum.residentMiB += resident
	m.sum.peakMiB = max(m.sum.peakMiB, resident)
	m.sum.anonymousMiB += float64(used.Sum().AnonymousBytes) / (1 << 20)
	for _, member := range m.cluster.Members {
		m.sum.diskMB += float64(member.DiskBytes()) / 1e6
	}
}

// finish takes a last sample.
func (m *meter) finish(writes int) (cost, error) {
	m.sample()
	c := m.sum
	c.diskMB /= m.samples
	c.residentMiB /= m.samples
	c.anonymousMiB /= m.samples
	n := float64(max(1, writes))
	for i, u := range m.last {
		micros := float64((u.CPU - m.first[i].CPU).Microseconds()) / n
		c.micros += micros
		c.busiestMicros = max(c.busiestMicros, micros)
		c.writtenBytes += float64(u.WrittenBytes-m.first[i].WrittenBytes) / n
		c.readBytes += float64(u.ReadBytes-m.first[i].ReadBytes) / n
	}
	return c, m.err
}

// sampling calls sample regularly while work runs.
func sampling(sample, work func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		work()
	}()
	tick := time.NewTicker(sampleEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			sample()
		case <-done:
			return
		}
	}
}
