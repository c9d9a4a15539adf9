// Package bubble runs tests with the fake clock of testing/synctest, also under the race detector.
package bubble

import (
	"runtime"
	"testing"
	"testing/synctest"
)

// Test is synctest.Test, except that the process runs one goroutine at a time meanwhile if it has the race
// detector. Go 1.26 gives all timers of a bubble one context of the detector, and crashes if two threads fire
// them at once. Races are still found, because the detector looks for missing synchronization and not for
// simultaneous accesses. Parallel tests must not call it.
func Test(t *testing.T, test func(*testing.T)) {
	t.Helper()
	if raceDetector {
		previous := runtime.GOMAXPROCS(1)
		defer runtime.GOMAXPROCS(previous)
	}
	synctest.Test(t, test)
}
