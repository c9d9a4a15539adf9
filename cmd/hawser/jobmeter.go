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
)

// jobMeter shows the progress of a job: one redrawn bar on a terminal, lines elsewhere.
//
// The planner reports only what remains, and that can grow. So the work done is the sum of all
// decreases, and the total is that plus what remains.
type jobMeter struct {
	out      io.Writer
	terminal bool

	began, printed time.Time
	bytes, ranges  workCounter
	// notice is the last reason for a stall that was printed.
	notice string
	// drawn is the width of the bar on the current line, or 0.
	drawn int
}

type workCounter struct{ done, remaining uint64 }

func (c *workCounter) observe(remaining uint64) {
	c.done += c.remaining - min(c.remaining, remaining)
	c.remaining = remaining
}

func newJobMeter(out io.Writer) *jobMeter {
	return &jobMeter{out: out, terminal: newProgressBar(out).terminal}
}

func (m *jobMeter) update(now time.Time, job *adminpb.PlannerJob) {
	if m.began.IsZero() {
		m.began = now
	}
	m.bytes.observe(job.GetRemainingBytes())
	m.ranges.observe(job.GetRemainingRanges())
	if job.GetBlocked() != "" {
		m.notify("blocked: " + printable(job.GetBlocked()))
	} else {
		m.notice = ""
	}
	fraction, figures := m.figures(now.Sub(m.began))
	switch {
	case m.terminal:
		line := fmt.Sprintf("[%-*s] %3.0f%% %s", meterBarWidth, strings.Repeat("=", int(meterBarWidth*fraction)), 100*fraction, figures)
		fmt.Fprintf(m.out, "\r%-*s", m.drawn, line)
		m.drawn = utf8.RuneCountInString(line)
	case now.Sub(m.printed) >= meterLineEvery:
		m.printed = now
		fmt.Fprintf(m.out, "%s: %.0f%%, %s\n", printable(job.GetId()), 100*fraction, figures)
	}
}

// waiting says that no server answers.
func (m *jobMeter) waiting() { m.notify("no answer from the cluster; retrying") }

// notify prints a notice on a line of its own, once for as long as it holds.
func (m *jobMeter) notify(notice string) {
	if notice != m.notice {
		m.notice = notice
		m.end()
		fmt.Fprintln(m.out, notice)
	}
}

// figures measures in bytes, or in ranges if the job copies nothing.
func (m *jobMeter) figures(elapsed time.Duration) (fraction float64, text string) {
	work, inBytes := m.bytes, m.bytes != workCounter{}
	if !inBytes {
		work = m.ranges
	}
	total := work.done + work.remaining
	text = fmt.Sprintf("%d of %d ranges", work.done, total)
	if inBytes {
		text = sizeText(work.done) + " of " + sizeText(total)
	}
	if work.done == 0 || elapsed <= 0 {
		return 0, text + ", time left unknown"
	}
	if work.remaining == 0 {
		return 1, text + ", finishing"
	}
	rate := float64(work.done) / elapsed.Seconds()
	rateText := strconv.FormatFloat(rate, 'f', 1, 64)
	if inBytes {
		rateText = sizeText(uint64(rate))
	}
	left := time.Duration(min(float64(work.remaining)/rate, 1e9)+0.5) * time.Second
	return float64(work.done) / float64(total), fmt.Sprintf("%s, %s/s, %s left", text, rateText, left)
}

// end erases the bar.
func (m *jobMeter) end() {
	if m.drawn > 0 {
		fmt.Fprintf(m.out, "\r%*s\r", m.drawn, "")
		m.drawn = 0
	}
}

// printable quotes a text that could otherwise control the terminal.
func printable(text string) string {
	if !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return text
}
