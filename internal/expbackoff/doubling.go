// Package expbackoff computes exponential back-offs: the pauses between attempts, and the timeouts of connections. It never
// waits itself.
package expbackoff

// This file computes the pauses of exponential back-off. It has no jitter and reads no clock, so
// callers keep their own way to wait, also in the simulation.

// NextPause returns twice the last pause, which is 0 before the first, within bounds. If these cross, longest wins.
func NextPause[T ~int64](last, first, longest T) T {
	if last > longest/2 {
		return longest
	}
	return min(max(2*last, first), longest)
}

// Doubled returns the first pause after n doublings.
func Doubled[T ~int64](n int, first, longest T) T {
	if n = max(n, 0); first > longest>>n {
		return longest
	}
	return first << n
}
