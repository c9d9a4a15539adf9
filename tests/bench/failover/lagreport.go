package main

import (
	"fmt"
	"io"
	"math"
	"slices"
	"time"
)

// never is the pause of a key that was not written within tooLong.
const never = time.Duration(math.MaxInt64)

// lagOutcome is what one failover with a lagging survivor cost.
type lagOutcome struct {
	server, kind string
	// The pauses count from when the last member was killed or started: held is that of a range that all survivors
	// have, lacked that of a busy range that the lagging one lacks, and all lasts until every range was written.
	held, lacked, all time.Duration
	// snapshots were installed by the lagging survivor, which received so many bytes.
	snapshots int
	received  float64
}

func seconds(d time.Duration) string {
	if d == never {
		return fmt.Sprintf("over %.0f", tooLong.Seconds())
	}
	return fmt.Sprintf("%.2f", d.Seconds())
}

func (o *lagOutcome) String() string {
	return fmt.Sprintf("pause of a held range %s s, of a lacked one %s s, of all %s s; %d snapshots, %.0f MB received",
		seconds(o.held), seconds(o.lacked), seconds(o.all), o.snapshots, o.received/1e6)
}

// lagReport gathers lagOutcomes.
type lagReport struct{ outcomes []*lagOutcome }

// print prints a table in Markdown, if there are outcomes.
func (r *lagReport) print(w io.Writer, o *options) {
	if len(r.outcomes) == 0 {
		return
	}
	fmt.Fprintf(w, "\nA survivor has missed %d MB. Seconds: median / max of the pause. Snapshots and MB: the most that it got.\n\n", o.LagMB)
	fmt.Fprintln(w, "| fault | server | a range that the survivors have | a busy range that one lacks | all ranges | snapshots | MB received |")
	fmt.Fprintln(w, "|---|---|---|---|---|---|---|")
	for _, k := range lagKinds {
		for _, server := range o.Servers {
			var held, lacked, all []time.Duration
			snapshots, received := 0, 0.0
			for _, x := range r.outcomes {
				if x.kind == k.name && x.server == server {
					held, lacked, all = append(held, x.held), append(lacked, x.lacked), append(all, x.all)
					snapshots, received = max(snapshots, x.snapshots), max(received, x.received)
				}
			}
			if len(all) > 0 {
				fmt.Fprintf(w, "| %s (%d) | %s | %s | %s | %s | %d | %.0f |\n",
					k.name, len(all), server, medianAndMax(held), medianAndMax(lacked), medianAndMax(all), snapshots, received/1e6)
			}
		}
	}
}

func medianAndMax(pauses []time.Duration) string {
	slices.Sort(pauses)
	return seconds(pauses[len(pauses)/2]) + " / " + seconds(pauses[len(pauses)-1])
}
