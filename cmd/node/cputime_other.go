//go:build !unix

package node

import "time"

// cpuTime returns the CPU time that the process has used, or 0 if it is not known.
func cpuTime() time.Duration { return 0 }
