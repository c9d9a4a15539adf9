package embed_test

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/embed/embedtest"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

func TestBurstsOfTheHostWait(t *testing.T) {
	s := embedtest.Start(t, listening)
	clients := map[string]*clientv3.Client{
		"direct":    s.Client(),
		"in memory": connect(t, s.ClientConfig(), ""),
		"loopback":  connect(t, clientv3.Config{Endpoints: []string{s.ClientAddr()}}, ""),
	}
	for name, client := range clients {
		for puts, size := range map[int]int{3000: 10, 64: 1_000_000} {
			t.Run(fmt.Sprintf("%s, %d puts", name, puts), func(t *testing.T) {
				ctx := deadline.Context(t)
				value := strings.Repeat("v", size)
				results := make(chan error, puts)
				for i := range puts {
					go func() {
						_, err := client.Put(ctx, fmt.Sprint(i), value)
						results <- err
					}()
				}
				for range puts {
					if err := deadline.Receive(t, results); err != nil {
						t.Fatal(err)
					}
				}
			})
		}
	}
}
