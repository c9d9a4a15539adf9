//go:build hawser_invariants

package invariants

import (
	"errors"
	"os"
	"runtime/debug"
)

// Enabled reports whether this build has the checks.
const Enabled = true

// A test that kills and restarts servers may overlook one that has panicked. So every process also
// appends its panic to the file that .ci/invariants names.
func init() {
	path := os.Getenv("HAWSER_PANIC_LOG")
	if path == "" {
		return
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err == nil {
		err = errors.Join(debug.SetCrashOutput(f, debug.CrashOptions{}), f.Close())
	}
	if err != nil {
		panic("invariants: HAWSER_PANIC_LOG: " + err.Error())
	}
}
