package main

import (
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// updateStandby shows the progress of a load or a promotion: a bar on a terminal if the total is
// known, and otherwise a line now and then.
func (m *jobMeter) updateStandby(now time.Time, s *adminpb.FollowStatus) {
	st := followStatusOf(s)
	if st.Error != "" && st.State != "halted" {
		m.notify("retrying: " + printable(st.Error))
	} else {
		m.notice = ""
	}
	var line string
	switch l, p := st.Load, st.Promotion; {
	case l != nil && l.TotalBytes > 0 && m.terminal:
		m.draw(fmt.Sprintf("%-9s ", printable(l.Stage)), meterBarWidth, l.percent(), " "+l.figures())
	case l != nil:
		line = l.text()
	case p != nil && p.Step == "comparing" && p.ComparedKeys > 0:
		line = p.text()
	case st.State == "following" && s.LagMs >= caughtUp.Milliseconds() && st.Error == "":
		line = "catching up: " + st.lagText()
	}
	if line != "" && now.Sub(m.printed) >= meterLineEvery {
		m.printed = now
		m.erase()
		fmt.Fprintln(m.out, line)
	}
}
