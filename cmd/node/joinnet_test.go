package node

import (
	"context"
	"errors"
	"net"
	"net/url"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Each probe has a connection of its own, so a handshake that is always cut off would never end.
func TestASlowHandshakeLengthensLaterProbesOfThatSeed(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	n := new(process)
	n.cfg.Join = []url.URL{{Scheme: "https", Host: silent.Addr().String()}, {Scheme: "https", Host: "other.test:2380"}}
	seeds, network := urlStrings(n.cfg.Join), newJoinNetwork(n)

	ended := make(chan error)
	network.Probe(seeds[:1], &placementpb.JoinProbe{}, func(_ *placementpb.JoinStatus, err error) { ended <- err })
	if err := <-ended; !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the probe ended with %v", err)
	}
	if slow, other := network.patienceWith(seeds[:1]).Doublings(), network.patienceWith(seeds[1:]).Doublings(); slow != 1 || other != 0 {
		t.Errorf("%d doublings for the slow seed and %d for the other, want 1 and 0", slow, other)
	}
}
