package main

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	// meterLineEvery is the time between two lines where there is no terminal.
	meterLineEvery = 2 * time.Second
	// meterBarWidth keeps the bar and its figures within 80 columns.
	meterBarWidth = 20
	// maxExtrapolation is how many times the work that it has seen done the meter foresees.
	maxExtrapolation = 50
)

// jobMeter shows the progress of a job: one redrawn bar on a terminal, lines elsewhere.
//
// What remains can grow, and is too low while a new sequencer learns the sizes. So the rate counts from when the
// most has remained. That is also the total, unless the planner names a larger one.
type jobMeter struct {
	progressBar

	printed       time.Time
	bytes, ranges workCounter
	// notice is the last reason for a stall that was printed.
	notice string
}

type workCounter struct {
	total, remaining uint64
	// peak is the most that has remained, at the time since.
	peak  uint64
	since time.Time
}

func (c *workCounter) observe(now time.Time, remaining, total uint64) {
	if remaining > c.peak {
		c.peak, c.since = remaining, now
	}
	c.total, c.remaining = max(c.total, total, remaining), remaining
}

func newJobMeter(out io.Writer) *jobMeter {
	return &jobMeter{progressBar: newProgressBar(out)}
}

func (m *jobMeter) update(now time.Time, job *adminpb.PlannerJob) {
	m.bytes.observe(now, job.GetRemainingBytes(), job.GetTotalBytes())
	m.ranges.observe(now, job.GetRemainingRanges(), 0)
	if job.GetBlocked() != "" {
		m.notify("blocked: " + printable(job.GetBlocked()))
	} else {
		m.notice = ""
	}
	fraction, figures := m.figures(now)
	switch {
	case m.terminal:
		m.draw("", meterBarWidth, 100*fraction, " "+figures)
	case now.Sub(m.printed) >= meterLineEvery:
		m.printed = now
		fmt.Fprintf(m.out, "%s: %.0f%%, %s\n", printable(job.GetId()), 100*fraction, figures)
	}
}

// notify prints a notice on a line of its own, once for as long as it holds.
func (m *jobMeter) notify(notice string) {
	if notice != m.notice {
		m.notice = notice
		m.erase()
		fmt.Fprintln(m.out, notice)
	}
}

// figures measures in bytes, or in ranges if the job copies nothing. It names a time only while the job runs, and
// once it has seen enough progress.
func (m *jobMeter) figures(now time.Time) (fraction float64, text string) {
	work, inBytes := m.bytes, m.bytes.total > 0
	if !inBytes {
		work = m.ranges
	}
	total, done, elapsed := work.total, work.total-work.remaining, now.Sub(work.since)
	text = fmt.Sprintf("%d of %d ranges", done, total)
	if inBytes {
		text = sizeText(done) + " of " + sizeText(total)
	}
	if total == 0 {
		return 0, "time left unknown"
	}
	if done == 0 {
		return 0, text + ", time left unknown"
	}
	if work.remaining == 0 {
		return 1, text + ", finishing"
	}
	fraction, seen := float64(done)/float64(total), work.peak-work.remaining
	if elapsed <= 0 || seen*maxExtrapolation < work.remaining || m.notice != "" {
		return fraction, text + ", time left unknown"
	}
	rate := float64(seen) / elapsed.Seconds()
	rateText := strconv.FormatFloat(rate, 'f', 1, 64)
	if inBytes {
		rateText = sizeText(uint64(rate))
	}
	left := time.Duration(float64(work.remaining)/rate+0.5) * time.Second
	return fraction, fmt.Sprintf("%s, %s/s, %s left", text, rateText, left)
}

// printable quotes a text that could otherwise control the terminal.
func printable(text string) string {
	if !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return text
}
