package membership

import (
	"fmt"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Joiner is a node without data whose --initial-cluster names a running cluster.
type Joiner struct {
	// Name and URLs are its own, and Others the peer URLs of the other nodes.
	Name   string
	URLs   []string
	Others [][]string
	// Among returns the member that has the node's URLs, or nil.
	Among func(*placementpb.NodeList) *placementpb.Node

	Heartbeat, ElectionTimeout time.Duration
}

// FindSeat asks the others until one lists the joiner, and returns that description and the joiner's
// entry in it. One that lags may not list it yet.
func FindSeat(t *background.Task, ask Ask, j Joiner) (found *placementpb.MemberDescription, self *placementpb.Node, err error) {
	deadline := t.Now().Add(searchTimeouts * j.ElectionTimeout)
	answers := ask.Search(t, j.Others, j.Heartbeat, func(Answer) bool { return t.Now().Before(deadline) }, func(answers []Answer) bool {
		for _, a := range answers {
			if a.MemberDescription != nil && self == nil {
				found, self = a.MemberDescription, j.Among(a.Members)
			}
		}
		return self != nil
	})
	switch {
	case self != nil:
		return found, self, nil
	case t.Stopped():
		return nil, nil, t.Context().Err()
	case found != nil:
		return nil, nil, fmt.Errorf("cluster %x has no member with the peer URLs %s: run `etcdctl member add %s --peer-urls=%[2]s` first",
			found.ClusterId, strings.Join(j.URLs, ","), j.Name)
	}
	return nil, nil, fmt.Errorf("cannot fetch cluster info from peer urls; check --initial-cluster and the peer TLS flags: %w", failures(answers))
}
