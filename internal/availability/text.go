package availability

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// namedRanges and namedNodes bound the lists in a sentence.
const (
	namedRanges = 3
	namedNodes  = 7
)

// missingVotes are the nodes whose votes some ranges lack, ascending.
type missingVotes struct {
	down, corrupt, behind []uint64
	// recovers: some of the ranges need only their replicas to catch up. stuck: some need more.
	recovers, stuck bool
}

func (m *missingVotes) add(x RangeState) {
	m.down, m.corrupt, m.behind = union(m.down, x.down), union(m.corrupt, x.corrupt), union(m.behind, x.behind)
	m.recovers = m.recovers || x.Reason() == ReplicaBehind
	m.stuck = m.stuck || x.Reason() == NodesDown || x.Reason() == ReplicaCorrupt
}

// union adds ids to an ascending set.
func union(set, ids []uint64) []uint64 {
	for _, id := range ids {
		if i, found := slices.BinarySearch(set, id); !found {
			set = slices.Insert(set, i, id)
		}
	}
	return set
}

func (s Survey) why(m missingVotes) string {
	var causes []string
	if len(m.down) > 0 {
		causes = append(causes, "no answer from "+s.nodeList(m.down))
	}
	if len(m.corrupt) > 0 {
		causes = append(causes, "a corrupt replica on "+s.nodeList(m.corrupt))
	}
	if len(m.behind) > 0 {
		causes = append(causes, "a replica that waits for a snapshot or log entries on "+s.nodeList(m.behind))
	}
	if !m.recovers && !m.stuck {
		return "Enough voters answer, but their election has not ended."
	}
	return "Votes are missing: " + strings.Join(causes, "; ") + "."
}

// action advises how to get the votes back. ifGone is the advice for a majority that will not return.
func (s Survey) action(m missingVotes, ifGone string) string {
	var steps []string
	if m.recovers {
		steps = append(steps, fmt.Sprintf("Let %s catch up, and restart no node meanwhile; if it makes no progress, check its log and its disk.", s.nodeList(m.behind)))
	}
	if len(m.down) > 0 {
		steps = append(steps, fmt.Sprintf("Start %s, or repair the network.", s.nodeList(m.down)))
	}
	if len(m.corrupt) > 0 {
		steps = append(steps, "A corrupt replica is replaced only once its range has a quorum; see docs/reference/corruption.md.")
	}
	if m.stuck {
		steps = append(steps, "If a majority is lost for good, "+ifGone)
	} else if !m.recovers {
		steps = append(steps, "If this lasts, check the links between the other nodes, and their disks.")
	}
	return strings.Join(steps, " ")
}

func (s Survey) nodeList(ids []uint64) string {
	return list(ids, namedNodes, s.Members.Label)
}

func rangeList(ranges []RangeState) string {
	return list(ranges, namedRanges, func(x RangeState) string {
		start, end := "the first key", "the end"
		if len(x.Desc.Start) > 0 {
			start = adminpb.KeyText(x.Desc.Start)
		}
		if len(x.Desc.End) > 0 {
			end = adminpb.KeyText(x.Desc.End)
		}
		return fmt.Sprintf("range %d (from %s to %s)", x.Desc.RangeId, start, end)
	})
}

// list names the first items, and counts the rest.
func list[T any](items []T, most int, name func(T) string) string {
	var words []string
	for _, item := range items[:min(len(items), most)] {
		words = append(words, name(item))
	}
	if len(items) > most {
		words = append(words, fmt.Sprintf("%d more", len(items)-most))
	}
	if last := len(words) - 1; last > 0 {
		return strings.Join(words[:last], ", ") + " and " + words[last]
	}
	return strings.Join(words, "")
}
