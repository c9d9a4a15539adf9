package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

// outcome is what the clients noticed of one fault.
type outcome struct {
	server, kind string
	// atLeader: the member that leads the cluster was hit.
	atLeader bool
	// any is the longest pause of any client, elsewhere that of clients whose key is led by another member than the one that was hit, as
	// the cluster is; there are ledElsewhere of them.
	any, elsewhere time.Duration
	ledElsewhere   int
	errors         map[string]int
}

func (o *outcome) countErrors() int {
	n := 0
	for _, k := range o.errors {
		n += k
	}
	return n
}

// report gathers outcomes.
type report struct{ outcomes []*outcome }

func (r *report) add(o *outcome) { r.outcomes = append(r.outcomes, o) }

// of returns the outcomes of a kind of fault to a server.
func (r *report) of(server, kind string) []*outcome {
	return slices.DeleteFunc(slices.Clone(r.outcomes), func(o *outcome) bool { return o.server != server || o.kind != kind })
}

// distribution is p50, p90, p99 and the maximum, in seconds.
func distribution(all []time.Duration) string {
	if len(all) == 0 {
		return "-"
	}
	slices.Sort(all)
	at := func(p float64) float64 { return all[min(int(p*float64(len(all))), len(all)-1)].Seconds() }
	return fmt.Sprintf("%.2f / %.2f / %.2f / %.2f", at(0.5), at(0.9), at(0.99), at(1))
}

// print prints a table in Markdown.
func (r *report) print(w io.Writer, o *options) {
	fmt.Fprintf(w, "\n%d keys, a client for each at every member. Seconds: p50 / p90 / p99 / max over the faults of the longest pause.\n\n", o.Keys)
	fmt.Fprintln(w, "| fault | server | any key, the leader's member hit | any key, another member hit | keys led elsewhere | errors a fault |")
	fmt.Fprintln(w, "|---|---|---|---|---|---|")
	errors := make(map[string]int)
	for _, kind := range o.Kinds {
		for _, server := range o.Servers {
			all := r.of(server, kind)
			if len(all) == 0 {
				continue
			}
			var leader, other, elsewhere []time.Duration
			failed := 0
			for _, x := range all {
				if x.atLeader {
					leader = append(leader, x.any)
				} else {
					other = append(other, x.any)
				}
				if x.ledElsewhere > 0 {
					elsewhere = append(elsewhere, x.elsewhere)
				}
				failed += x.countErrors()
				for text, n := range x.errors {
					errors[server+": "+text] += n
				}
			}
			fmt.Fprintf(w, "| %s (%d) | %s | %s | %s | %s | %.1f |\n", kind, len(all), server, distribution(leader), distribution(other),
				distribution(elsewhere), float64(failed)/float64(len(all)))
		}
	}
	if len(errors) > 0 {
		fmt.Fprintln(w, "\nErrors at members that lived:")
	}
	for _, text := range slices.Sorted(maps.Keys(errors)) {
		fmt.Fprintf(w, "- %d times %s\n", errors[text], strings.ReplaceAll(text, "\n", " "))
	}
}
