package discovery

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Peer is another node of --initial-cluster.
type Peer struct {
	Name string
	URLs []string
}

// Listing is a running member's answer to a node without data.
type Listing struct {
	*placementpb.DiscoverResponse
	// Self is the member that has the node's peer URLs, nil if there is none.
	Self *placementpb.Node
}

// Joiner is a node without data that looks for the running cluster that its flags name.
type Joiner struct {
	Self   Peer
	Others []Peer
	// Ask asks the node at some URLs. It does not block, and gives up by itself.
	Ask func(urls []string, done func(Listing, error))

	Heartbeat, ElectionTimeout time.Duration
}

// Find asks the others until one lists this node. One that lags may not list it yet.
func (j Joiner) Find(t *background.Task) (Listing, error) {
	deadline := t.Now().Add(timeouts * j.ElectionTimeout)
	for {
		var unreachable []error
		var answered *placementpb.DiscoverResponse
		for _, peer := range j.Others {
			found, err := background.Await(t, background.Forever, func(done func(Listing, error)) func() {
				j.Ask(peer.URLs, done)
				return nil
			})
			switch {
			case err != nil:
				unreachable = append(unreachable, fmt.Errorf("%s: %w", peer.Name, err))
			case found.Self != nil:
				return found, nil
			default:
				answered = found.DiscoverResponse
			}
		}
		switch {
		case !t.Sleep(j.Heartbeat):
			return Listing{}, t.Context().Err()
		case t.Now().Before(deadline):
		case answered != nil:
			return Listing{}, fmt.Errorf("cluster %x has no member with the peer URLs %s: run `etcdctl member add %s --peer-urls=%[2]s` first",
				answered.ClusterId, strings.Join(j.Self.URLs, ","), j.Self.Name)
		default:
			return Listing{}, fmt.Errorf("cannot fetch cluster info from peer urls; check --initial-cluster and the peer TLS flags: %w",
				errors.Join(unreachable...))
		}
	}
}
