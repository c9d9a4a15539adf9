package embed_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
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
						results <- putUntilAnswered(ctx, client, fmt.Sprint(i), value)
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

// putUntilAnswered repeats a put that has timed out, as one can on a slow machine in etcd too. It repeats no rejection.
func putUntilAnswered(ctx context.Context, client *clientv3.Client, key, value string) error {
	for {
		if _, err := client.Put(ctx, key, value); !errors.Is(err, rpctypes.ErrTimeout) {
			return err
		}
	}
}
