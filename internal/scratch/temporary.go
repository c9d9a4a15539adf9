package scratch

import (
	"errors"
	"fmt"
	"os"
)

// Temporary returns the system's temporary directory or, if no file can be created there, the first
// fallback in which one can. A container often has none. If all fail, the error comes only when
// space is needed, because small inputs need none.
func Temporary(fallbacks ...string) Space {
	var failures error
	for _, dir := range append([]string{os.TempDir()}, fallbacks...) {
		space := Space{Dir: dir}
		f, err := space.Create()
		if err == nil {
			_ = f.Close() // It is empty and has no name.
			return space
		}
		failures = errors.Join(failures, err)
	}
	return Space{Dir: os.TempDir(), Free: func() (uint64, error) {
		// Not wrapped: Require would take an unsupported operation for enough space.
		return 0, fmt.Errorf("no directory for temporary files; set TMPDIR to a writable one: %v", failures)
	}}
}
