package bulk

import (
	"cmp"
	"os"
	"strconv"
	"syscall"
	"testing"
	"time"
)

const (
	maxPeakBytes = 256 << 20
	// maxGrowth is how much more CPU a record may take among ten times as many.
	maxGrowth = 3
)

// HAWSER_IMPORT_RECORDS is the number of records, a million by default.
func TestMemoryIsBoundedAndTimeIsInProportion(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	n := must(strconv.Atoi(cmp.Or(os.Getenv("HAWSER_IMPORT_RECORDS"), "1000000")))(t)
	small, large := costsOf(t, n/10), costsOf(t, n)
	for name, cost := range large {
		if cost > maxGrowth*small[name] {
			t.Errorf("%s takes %v of CPU for a record, and %v among a tenth as many", name, cost, small[name])
		}
	}
}

// costsOf runs the commands with n records on a new member. It checks their memory, and returns the CPU time that they
// and the member take for a record.
func costsOf(t *testing.T, n int) map[string]time.Duration {
	cluster := startCluster(t, 1)
	member, costs := cluster.Members[0], map[string]time.Duration{}
	defer member.Kill()
	measure := func(name string, run func(*command), args ...string) {
		c, before := hawser(t, member.ClientURL(), args...), must(member.Usage())(t).CPU
		run(c)
		own, served := c.ProcessState.UserTime()+c.ProcessState.SystemTime(), must(member.Usage())(t).CPU-before
		peak := c.ProcessState.SysUsage().(*syscall.Rusage).Maxrss << 10
		t.Logf("%s of %d records: %d MiB, %v of CPU, and %v in the member", name, n, peak>>20, own, served)
		if costs[name] = (own + served) / time.Duration(n); peak >= maxPeakBytes {
			t.Errorf("%s of %d records takes %d MiB", name, n, peak>>20)
		}
	}
	// The prime is no factor of n, so this has each record once.
	scattered := fileOf(t, n, func(i int) int { return i * 1_000_000_007 % n })
	measure("an import that sorts", func(c *command) { c.run(t, 0) }, "import", scattered)
	check(t, os.Remove(scattered))
	measure("an export", func(c *command) { wantExport(t, c, n, nil) }, "export")
	measure("an import that continues", func(c *command) { c.run(t, 0) }, "import", fileOf(t, n, ascending))
	return costs
}
