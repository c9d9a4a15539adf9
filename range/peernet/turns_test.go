package peernet

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestTLSDialsTakeTurns(t *testing.T) {
	const peers = 20
	for url, want := range map[string]struct {
		atOnce int64
		all    time.Duration
	}{
		"https://slow.test:1": {maxTurns, 400 * time.Millisecond},
		"https://gone.test:1": {maxTurns, 80 * time.Millisecond},
		"http://slow.test:1":  {peers, 0},
	} {
		bubble.Test(t, func(t *testing.T) {
			var dials atomic.Int64
			all, began := make(chan struct{}), time.Now()
			n := newComplete(Config{NodeID: 1, Proxy: noProxy, Dial: func(ctx context.Context, _, address string) (net.Conn, error) {
				if dials.Add(1) == peers {
					close(all)
				}
				if address == "gone.test:1" {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				silent, _ := net.Pipe()
				return silent, nil
			}})
			defer n.Stop()
			urls := map[uint64][]string{}
			for id := range uint64(peers) {
				urls[2+id] = []string{url}
			}
			if err := n.SetPeers(urls); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			atOnce := dials.Load()
			<-all
			if atOnce != want.atOnce || time.Since(began) != want.all {
				t.Errorf("%s: %d dials at once and all after %v, want %+v", url, atOnce, time.Since(began), want)
			}
		})
	}
}
