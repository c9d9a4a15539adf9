package integration

import (
	"fmt"
	"testing"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The history fills the quota and lies in SSTables, where Pebble's estimate of deleted bytes
// usually misses it at first.
func TestPutFitsRightAfterACompaction(t *testing.T) {
	t.Parallel()
	value := string(testcluster.Incompressible(1_000_000))
	for round := range 3 {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			n := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.QuotaBackendBytes = 8 * mib }})
			c, ctx := n.Client(), t.Context()
			for range 8 {
				must(t)(c.Put(ctx, "k", value))
			}
			must(t)(c.Compact(ctx, revisionOfPut(t, c, "other")))
			must(t)(c.Put(ctx, "k", value))
		})
	}
}
