package main

import "github.com/hawser-kv/hawser/internal/risk"

// scrubStatusJSON covers the replicas of the nodes that answer.
type scrubStatusJSON struct {
	// OldestPass is null until a replica has passed.
	OldestPass      *string `json:"oldest_pass"`
	PendingReplicas uint64  `json:"pending_replicas"`
}

func (s scrubStatusJSON) text() string {
	switch {
	case s.OldestPass == nil:
		return "no range has passed yet"
	case s.PendingReplicas == 0:
		return "every range has passed since " + *s.OldestPass
	}
	return risk.Amount(s.PendingReplicas, "replica") + " pending; the others have passed since " + *s.OldestPass
}

func (r rangeInfoJSON) scrubbedText() string {
	return known(r.Scrubbed, "-", func(at string) string { return at })
}
