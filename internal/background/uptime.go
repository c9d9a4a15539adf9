package background

import "time"

var processStart = time.Now()

// Uptime returns the time since the process started. It reads only the system's monotonic clock,
// which costs half of time.Now.
func Uptime() time.Duration { return time.Since(processStart) }
