package main

import (
	"slices"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// cost is what a period of the workload has used. Figures are sums over the members unless they
// say otherwise.
type cost struct {
	MicrosPerWrite float64 `json:"microsPerWrite"`
	// MemberMicrosPerWrite has the CPU time of each member, per write of the cluster.
	MemberMicrosPerWrite  []float64 `json:"memberMicrosPerWrite"`
	BusiestMicrosPerWrite float64   `json:"busiestMicrosPerWrite"`
	// GeneratorMicrosPerWrite is this process's CPU time, which includes the delay between members.
	GeneratorMicrosPerWrite float64 `json:"generatorMicrosPerWrite"`
	WrittenBytesPerWrite    float64 `json:"writtenBytesPerWrite"`
	// ReadBytesPerWrite shows whether the page cache held the store.
	ReadBytesPerWrite float64 `json:"readBytesPerWrite"`
	// These are means over the period. Resident memory includes mapped files; anonymous memory does not.
	DiskBytes      int64 `json:"diskBytes"`
	ResidentBytes  int64 `json:"residentBytes"`
	AnonymousBytes int64 `json:"anonymousBytes"`
	// PeakResidentBytes is the largest sample.
	PeakResidentBytes int64 `json:"peakResidentBytes"`
}

// meter measures a cost from samples.
type meter struct {
	members                   []*processes.Member
	first, last               []processes.Usage
	ownFirst, ownLast         time.Duration
	samples, peak             int64
	disk, resident, anonymous int64
	err                       error
}

func startMeter(members []*processes.Member) *meter {
	m := &meter{members: members}
	m.sample()
	m.first, m.ownFirst = m.last, m.ownLast
	return m
}

func (m *meter) sample() {
	m.last, m.ownLast = nil, harness.OwnCPU()
	var resident int64
	for _, member := range m.members {
		u, err := member.Usage()
		if err != nil {
			m.err = err
		}
		m.last = append(m.last, u)
		resident += u.ResidentBytes
		m.anonymous += u.AnonymousBytes
		m.disk += member.DiskBytes()
	}
	m.samples, m.resident, m.peak = m.samples+1, m.resident+resident, max(m.peak, resident)
}

// finish takes a last sample.
func (m *meter) finish(writes int) (cost, error) {
	m.sample()
	n := float64(max(1, writes))
	c := cost{
		GeneratorMicrosPerWrite: float64((m.ownLast - m.ownFirst).Microseconds()) / n,
		DiskBytes:               m.disk / m.samples, ResidentBytes: m.resident / m.samples, AnonymousBytes: m.anonymous / m.samples, PeakResidentBytes: m.peak,
	}
	for i, u := range m.last {
		micros := float64((u.CPU - m.first[i].CPU).Microseconds()) / n
		c.MemberMicrosPerWrite = append(c.MemberMicrosPerWrite, micros)
		c.MicrosPerWrite += micros
		c.WrittenBytesPerWrite += float64(u.WrittenBytes-m.first[i].WrittenBytes) / n
		c.ReadBytesPerWrite += float64(u.ReadBytes-m.first[i].ReadBytes) / n
	}
	c.BusiestMicrosPerWrite = slices.Max(c.MemberMicrosPerWrite)
	return c, m.err
}
