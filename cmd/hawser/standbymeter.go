package main

import (
	"fmt"
	"time"
)

// updateStandby shows the progress of a load or a promotion: a bar on a terminal if the total is
// known, and otherwise a line now and then.
func (m *jobMeter) updateStandby(now time.Time, st followStatus) {
	if st.Error != "" && st.state() != "halted" {
		m.notify("retrying: " + printable(st.Error))
	} else {
		m.notice = ""
	}
	var line string
	switch l, p := st.Load, st.Promotion; {
	case l != nil && l.TotalBytes > 0 && m.terminal:
		m.draw(fmt.Sprintf("%-9s ", printable(l.Stage)), meterBarWidth, loadPercent(l), " "+loadFigures(l))
	case l != nil:
		line = loadText(l)
	case stepOf(p) == "comparing" && p.ComparedKeys > 0:
		line = promotionText(p)
	case st.state() == "following" && st.LagMs >= caughtUp.Milliseconds() && st.Error == "":
		line = "catching up: " + st.lagText()
	}
	if line != "" && now.Sub(m.printed) >= meterLineEvery {
		m.printed = now
		m.erase()
		fmt.Fprintln(m.out, line)
	}
}
