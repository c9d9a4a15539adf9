package etcdfile

import (
	"encoding/json"
	"maps"
	"slices"
)

// Types of Raft configuration changes. The others add a member or promote one.
const (
	removeNodeChange = 1
	updateNodeChange = 2
)

// memberChange is a configuration change in the WAL. etcd validates it when it applies it, so the
// WAL also has those that it rejected.
type memberChange struct {
	index, term, kind uint64
	member            Member
}

func parseMemberChange(index, term uint64, data []byte) (memberChange, bool) {
	m, ok := parseSmall(data)
	c := memberChange{index: index, term: term, kind: m.numbers[2]}
	_ = json.Unmarshal(m.data[4], &c.member) // Without URLs the member still counts.
	c.member.ID = m.numbers[3]
	return c, ok
}

// possibleMembers returns the members that a cluster has or may have. stored are those in the
// database, which reflects the changes up to the index applied.
func possibleMembers(stored map[uint64]Member, changes []memberChange, applied uint64) map[uint64]Member {
	logged := make(map[uint64]Member)
	// taken are the peer URLs that certainly belong to a member.
	var taken []string
	for _, m := range stored {
		taken = append(taken, m.PeerURLs...)
	}
	for _, c := range changes {
		_, isStored := stored[c.member.ID]
		_, isLogged := logged[c.member.ID]
		switch c.kind {
		case removeNodeChange, updateNodeChange:
			if isStored && c.index > applied {
				taken = nil
			}
			if c.kind == removeNodeChange {
				delete(logged, c.member.ID)
			} else if isLogged {
				logged[c.member.ID] = c.member
			}
		default:
			// The first term's members always count: etcd 3.4 restores them only into the WAL.
			rejected := c.index <= applied || slices.ContainsFunc(c.member.PeerURLs, func(u string) bool { return slices.Contains(taken, u) })
			if c.term <= 1 || !rejected {
				logged[c.member.ID] = c.member
			}
		}
	}
	maps.Copy(logged, stored)
	return logged
}
