package recovery

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/placement/auth"
)

// A majority of a Raft group has every committed entry, unless one of its directories is an older copy, such as a disk
// snapshot. Such a copy looks like the directory of a member that stopped early. It shows only where a directory has
// proof of a committed change that the whole majority lacks. The functions here describe that change, or return "".

// changeMissingFromMajority looks at the meta group, and at the pieces of which a majority survives.
func (e *evidence) changeMissingFromMajority(withQuorum pieces) string {
	if !e.meta.hasQuorum || e.meta.former {
		return ""
	}
	for _, s := range e.survivors {
		if change := e.meta.lacksChangeSeenBy(s); change != "" {
			return change
		}
	}
	for _, p := range withQuorum {
		if p.source != nil && p.resolved < p.committed {
			return fmt.Sprintf("revision %d of range %d, which %s knows to be committed", p.committed, p.rangeID, e.meta.on.Dir)
		}
	}
	return ""
}

// lacksChangeSeenBy looks for the consequence of an entry that the replayed log lacks. The sequencer sends only what
// follows from committed entries (I6).
func (g *metaGroup) lacksChangeSeenBy(s *survivor) string {
	newest := s.cut
	for _, r := range s.replicas {
		newest = max(newest, r.appliedResolved)
		for _, t := range r.txns {
			if t.metaIndex > g.lastIndex {
				return fmt.Sprintf("the decision on the transaction at revision %d, which %s has seen", t.revision, s.Dir)
			}
		}
	}
	if g.state.Follow() != nil { // A cluster that begins to follow takes its source's revision and users, which may be lower.
		return ""
	}
	if newest > g.state.Bound {
		return fmt.Sprintf("the reservation of revision %d, which %s has seen", newest, s.Dir)
	}
	if !slices.ContainsFunc(g.authStates, func(users *auth.State) bool { return users.Revision() >= s.authMark.Revision }) {
		return fmt.Sprintf("a change of users or roles that %s has seen", s.Dir)
	}
	return ""
}
