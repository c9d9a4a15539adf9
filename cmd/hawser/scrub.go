package main

import (
	"strings"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// scrubStatusJSON covers the replicas of the nodes that answer. The oldest pass is null until a replica has passed.
func scrubStatusJSON(s *adminpb.ScrubStatus) object {
	return object{{"oldest_pass", unixMsText(s.GetOldestUnixMs())}}.and(s, "pending_replicas")
}

func scrubStatusText(s *adminpb.ScrubStatus) string {
	oldest := unixMsText(s.OldestUnixMs)
	switch {
	case oldest == nil:
		return "no range has passed yet"
	case s.PendingReplicas == 0:
		return "every range has passed since " + *oldest
	}
	return risk.Amount(s.PendingReplicas, "replica") + " pending; the others have passed since " + *oldest
}

func scrubbedText(r *adminpb.RangeInfo) string {
	return known(unixMsText(r.GetScrubbedUnixMs()), "-", strings.Clone)
}
