package peernet

import (
	"net"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/silence"
)

// Operators update a member's URLs first and restart it later. Time is virtual, because a pause of the
// machine would count as a failure of the link, after which streams do move.
func TestWorkingStreamsOutliveAChangeOfURLs(t *testing.T) {
	virtually(t, "moved", func(t *testing.T) {
		const moved = "moved:1"
		port := &wirePort{ctx: t.Context(), backlog: make(chan net.Conn, 1000)}
		w := (&wired{ports: map[string]*wirePort{moved: port}}).start(t, 3)
		old, oldAcceptor, _ := w.open(1)

		successor := newNetwork(t, w.nodes[2].cfg)
		w.streams[2] = successor.Listen(port)
		before := w.box.Conns()
		setPeers(t, successor, map[uint64][]string{1: {"http://" + wireAddress(1)}})
		setPeers(t, w.nodes[1], map[uint64][]string{2: {"http://" + moved}})
		w.chat(old, oldAcceptor)
		w.chat(oldAcceptor, old)

		// New streams use the new URL, and probes follow once the old process has gone.
		fresh, freshAcceptor, _ := w.open(1)
		for _, conn := range before {
			conn.Drop(silence.Both)
		}
		_, _ = old.Write([]byte("lost")) // A quiet node watches only the streams in use.
		until(t, "the old stream to end", func() bool { return len(old.ended) > 0 })
		until(t, "a direct route", func() bool { return w.nodes[1].Routes()[2] == direct })
		w.chat(fresh, freshAcceptor)
		w.chat(freshAcceptor, fresh)
	})
}
