package peernet

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestSlowHandshakesAreNotRepeatedAndGetMoreTime(t *testing.T) {
	for url, want := range map[string][]float64{
		"https://slow.test:1": {2, 4, 8, 16, 32, 32, 2},
		"http://slow.test:1":  {2, 2, 2, 2, 2, 2, 2},
		"https://gone.test:1": {2, 2, 2, 2, 2, 2, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			var connections atomic.Int64
			n := New(Config{NodeID: 1, Proxy: noProxy, Dial: func(ctx context.Context, _, address string) (net.Conn, error) {
				if address == "gone.test:1" {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				connections.Add(1)
				silent, _ := net.Pipe()
				return silent, nil
			}})
			defer n.Stop()
			endpoints, err := parseEndpoints([]string{url})
			if err != nil {
				t.Fatal(err)
			}
			p := &peer{id: 2, patience: new(patience), endpoints: endpoints}
			var waits []float64
			for i := range want {
				if i == len(want)-1 {
					<-time.After(maxPatience * patienceHalfLife)
				}
				began := time.Now()
				if _, err := n.dialProbes(t.Context(), p); err == nil {
					t.Fatal("connected")
				}
				waits = append(waits, time.Since(began).Seconds())
			}
			if !slices.Equal(waits, want) || int(connections.Load()) > len(want) {
				t.Errorf("%s: %d connections and waits of %v s, want %v", url, connections.Load(), waits, want)
			}
		})
	}
}
