package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// startAllButLast starts the nodes of a new cluster but one, which it returns.
func startAllButLast(t *testing.T, c *testcluster.Cluster) *testcluster.Node {
	t.Helper()
	last := len(c.Nodes) - 1
	(&testcluster.Cluster{Nodes: c.Nodes[:last]}).Each(func(n *testcluster.Node) { n.Restart() })
	if t.Failed() {
		t.FailNow()
	}
	return c.Nodes[last]
}

// TestNodeWithOtherReplicasIsRefused: two nodes that count three voters and three that count five
// would be two majorities of one range. The node joins when the operator does what the error says,
// and then any two of the five may die.
func TestNodeWithOtherReplicasIsRefused(t *testing.T) {
	t.Parallel()
	forgotten := "n5"
	c := testcluster.NewCluster(t, 5, testcluster.Options{Configure: func(cfg *config.Config) {
		if cfg.Name == forgotten {
			cfg.Replicas = 3
		}
	}})
	odd := startAllButLast(t, c)
	for range 2 { // the second time with the right flag, and the directory of the first
		var refused membership.ReplicasError
		if err := odd.TryRestart(); !errors.As(err, &refused) || refused.Here != 3 || refused.There != 5 {
			t.Fatalf("the start ended with %v", err)
		}
		forgotten = ""
	}
	odd.Lose()
	odd.Restart()
	c.Nodes[0].Kill()
	c.Nodes[1].Kill()
	client := odd.Client()
	var err error
	testcluster.Wait(t, func() string { return fmt.Sprintf("a put on three of five nodes: %v", err) }, func() bool {
		_, err = client.Put(t.Context(), "k", "v")
		return err == nil
	})
}

// TestNodeWithAnotherTokenStaysOut: it is of another cluster. It waits for that one, its log says
// whom it meets instead, and the others go on.
func TestNodeWithAnotherTokenStaysOut(t *testing.T) {
	t.Parallel()
	warnings, log := observer.New(zap.WarnLevel)
	c := testcluster.NewCluster(t, 3, testcluster.Options{
		Configure: func(cfg *config.Config) {
			if cfg.Name == "n3" {
				cfg.InitialClusterToken = "another"
			}
		},
		Logger: zap.New(warnings),
	})
	odd := startAllButLast(t, c)
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	ended := make(chan error, 1)
	go func() { ended <- odd.TryRestartUntil(ctx) }()
	testcluster.Wait(t, func() string { return fmt.Sprintf("a line about the token in %v", log.All()) }, func() bool {
		return log.Filter(func(e observer.LoggedEntry) bool {
			fields := e.ContextMap()
			return fields["error"] == "cluster ID mismatch" && strings.Contains(fmt.Sprint(fields["hint"]), "--initial-cluster-token")
		}).Len() > 0
	})
	if _, err := c.Nodes[0].Client().Put(t.Context(), "k", "v"); err != nil {
		t.Error(err)
	}
	giveUp()
	if err := deadline.Receive(t, ended); !errors.Is(err, context.Canceled) {
		t.Errorf("the start ended with %v", err)
	}
}
