package peernet

import (
	"fmt"
	"testing"

	"github.com/hawser-kv/hawser/range/peernet/route"
)

func TestQuietStreamsSurviveCuts(t *testing.T) {
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprint("TLS=", secure), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, secure, nil).join()
			c.awaitRoute(1, 2, direct)
			progress := pump(t, dial(t, c.nodes[1].Network, 2))
			progress()
			c.cut(1, 2)
			progress()
			c.awaitRoute(1, 2, viaThree)
			c.awaitRoute(2, 1, viaThree) // although it has sent nothing of its own
			c.heal()
			c.awaitRoute(1, 2, direct)
			c.awaitRoute(2, 1, direct)
			progress()
		})
	}
}

func TestCutOfAnIdleLinkIsFoundByItsFirstUse(t *testing.T) {
	c := newCluster(t, false, nil).join()
	conn := dial(t, c.nodes[1].Network, 2)
	until(t, "the probes to end", func() bool {
		n := c.nodes[1]
		n.mu.Lock()
		defer n.mu.Unlock()
		return n.table.Route(2).Kind == route.Direct && len(n.table.Probes()) == 0
	})
	c.cut(1, 2)
	mustEcho(t, conn)
	mustEcho(t, dial(t, c.nodes[1].Network, 2))
}

func TestNodeStartsBehindACutAmongQuietPeers(t *testing.T) {
	c := newCluster(t, true, nil)
	c.cut(1, 2)
	mustEcho(t, dial(t, c.join().nodes[1].Network, 2))
}
