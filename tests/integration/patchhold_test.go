package integration

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The sender of a patch may fall silent, and the other ranges must not wait for it.
func TestAPatchKeepsOnlyItsOwnHistory(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{})
	c, core := n.Client(), n.Inside().Core()
	testcluster.Wait(t, func() string { return "the cluster version" }, func() bool { return core.Version.Current() == placementpb.MaxVersion })
	var revision int64
	for _, key := range []string{"patched", "other", "patched", "other"} {
		put, err := c.Put(t.Context(), key, "")
		must(t)(put, err)
		revision = put.Header.Revision
	}
	awaitRemoval := func(key string) {
		t.Helper()
		testcluster.Wait(t, func() string { return "the removal of the history of " + key }, func() bool {
			return core.MVCC.GC.Removed().At([]byte(key)) == revision
		})
	}

	done := core.Integrity.Compactions.Patching(rangepb.Span{Start: []byte("p"), End: []byte("q")})
	must(t)(c.Compact(t.Context(), revision))
	awaitRemoval("other")
	if threshold := core.MVCC.GC.Thresholds().At([]byte("patched")); threshold != 0 {
		t.Errorf("the patched keys are compacted at %d", threshold)
	}
	done()
	awaitRemoval("patched")
}
