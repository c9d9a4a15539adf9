package backup

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
	"github.com/hawser-kv/hawser/tests/support/wallclock"
)

const year = 365 * 24 * time.Hour

// skewed returns the options of a node whose clock is ahead.
func skewed(ahead time.Duration) testcluster.Options {
	clock := new(wallclock.Clock)
	clock.Step(ahead)
	return testcluster.Options{Tune: func(c *node.CoreConfig) { c.Now = clock.Now }}
}

// restoreSkewed runs `hawser backup restore` for one node, and starts that with a clock that is ahead.
func restoreSkewed(t *testing.T, dir string, ahead time.Duration, flags ...string) *testcluster.Node {
	t.Helper()
	data := t.TempDir()
	wantExit(t, 0, "Restored", "", append([]string{"restore", dir, "--data-dir", data}, flags...)...)
	options := skewed(ahead)
	options.Configure = func(c *config.Config) { c.DataDir = data }
	return testcluster.Start(t, options)
}

// wantAbove checks that a restored node continues above a revision, and returns the last one that it has used.
func wantAbove(t *testing.T, n *testcluster.Node, seen int64) int64 {
	t.Helper()
	first, last := putTimes(t, n.Client(), "key", 3)
	if first <= seen || last >= 1e14 {
		t.Errorf("the node continues at revision %d, and clients have seen %d", first, seen)
	}
	return last
}

func TestRestoresStayExactInLuaForDecades(t *testing.T) {
	t.Parallel()
	n, dir := testcluster.Start(t, testcluster.Options{}), t.TempDir()
	create(t, dir, n, online.First)
	_, seen := putTimes(t, n.Client(), "key", 5)
	for _, ahead := range []time.Duration{year / 4, 10 * year, 50 * year} {
		seen = wantAbove(t, restoreSkewed(t, dir, ahead), seen)
	}
}

func TestRestoreOfANewerBackupPassesThatOfAnOlderOne(t *testing.T) {
	t.Parallel()
	clock := new(wallclock.Clock)
	n := testcluster.Start(t, testcluster.Options{Tune: func(c *node.CoreConfig) { c.Now = clock.Now }})
	older, newer := t.TempDir(), t.TempDir()
	create(t, older, n, online.First)
	clock.Step(time.Hour)
	_, seen := putTimes(t, n.Client(), "key", 5)
	create(t, newer, n, online.First)
	seen = wantAbove(t, restoreSkewed(t, older, 2*time.Hour), seen)
	wantAbove(t, restoreSkewed(t, newer, 2*time.Hour), seen)
}

func TestRestoreAfterOneWithAClockAhead(t *testing.T) {
	t.Parallel()
	n, dir := testcluster.Start(t, testcluster.Options{}), t.TempDir()
	create(t, dir, n, online.First)
	original := must(testcluster.ListBackups(dir))(t).Backups[0].ID
	first := restoreSkewed(t, dir, time.Hour)
	seen := wantAbove(t, first, 1)

	// Nothing that is stored shows the first restore, so only its watchers can tell.
	wantCompacted(t, restoreSkewed(t, dir, 0).Client(), seen)

	wantExit(t, 0, "", "", "create", dir, "--take-over", "--endpoints", address(first))
	wantAbove(t, restoreSkewed(t, dir, 0), seen)
	wantAbove(t, restoreSkewed(t, dir, 0, "--backup", original), seen)
}

func TestRestoreWithAClockBehindTheBackup(t *testing.T) {
	t.Parallel()
	n, dir := testcluster.Start(t, testcluster.Options{}), t.TempDir()
	create(t, dir, n, online.First)
	_, seen := putTimes(t, n.Client(), "key", 5)
	wantAbove(t, restoreSkewed(t, dir, -10*year), seen)
}
