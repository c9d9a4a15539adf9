package transport

import (
	"runtime"
)

// yieldBytes is how much is copied between two chances for other goroutines to run.
const yieldBytes = 1 << 20

// appendYielding is append for data of any size. Go cannot preempt a copy, and a copy into fresh
// memory is slow. Copies of a large entry for two peers would occupy two processors, or one would
// hold up a garbage collection that has stopped all others, and no tick or heartbeat would run.
func appendYielding(dst, src []byte) []byte {
	if len(src) > yieldBytes && cap(dst)-len(dst) < len(src) {
		dst = append(make([]byte, 0, len(dst)+len(src)), dst...) // append would clear it in one go
	}
	for len(src) > yieldBytes {
		dst, src = append(dst, src[:yieldBytes]...), src[yieldBytes:]
		runtime.Gosched()
	}
	return append(dst, src...)
}
