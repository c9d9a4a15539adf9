package upgrade

import (
	"os"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/compat"
)

// Seven of twelve members have no meta replica.
func TestTwelveMembersUpgradeAfterARollback(t *testing.T) {
	if os.Getenv("HAWSER_MANY_MEMBERS") == "" {
		t.Skip("make many-members runs it")
	}
	t.Setenv("GOMAXPROCS", "1") // for the members, which share a few cores
	old, current := releasedBinary(t, latestRelease), compat.HawserBinary(t)
	r := startRolling(t, old, 12, "--replicas", "3", "--heartbeat-interval", "200", "--election-timeout", "2000")
	r.load.pace.Store(time.NewTicker(time.Second / 50))
	r.expect(0, "", "rebalance")
	for _, m := range r.Members {
		r.replace(m, current)
	}
	for _, m := range slices.Backward(r.Members) {
		r.replace(m, old)
	}
	for _, m := range r.Members {
		r.replace(m, current)
	}
	r.load.verify(r.endpoints)
}
