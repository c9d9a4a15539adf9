package peernet

import "testing"

// Operators update a member's URLs first and restart it later.
func TestWorkingStreamsOutliveAChangeOfURLs(t *testing.T) {
	c := newCluster(t, false, nil).join()
	c.awaitRoute(1, 2, direct)
	conn := dial(t, c.nodes[1].Network, 2)
	progress := pump(t, conn)

	successor, l := newNetwork(t, Config{NodeID: 2}), listen(t)
	setPeers(t, successor, map[uint64][]string{1: c.urls[1]})
	go echo(successor.Listen(l))
	setPeers(t, c.nodes[1].Network, map[uint64][]string{2: {"http://" + l.Addr().String()}})
	for range 5 {
		progress()
	}

	// New streams use the new URL, and probes follow once the old process has gone.
	fresh := dial(t, c.nodes[1].Network, 2)
	if fresh.RemoteAddr().String() != l.Addr().String() {
		t.Errorf("a new stream goes to %s", fresh.RemoteAddr())
	}
	c.cut(1, 2)
	until(t, "the old stream to end", func() bool { return conn.(*session).ctx.Err() != nil })
	c.awaitRoute(1, 2, direct)
	mustEcho(t, fresh)
}
