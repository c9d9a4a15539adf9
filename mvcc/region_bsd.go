//go:build unix && !linux

package mvcc

// inLargePages: see region_linux.go. Here the system decides by itself.
func inLargePages([]byte) {}

// discard: see region_linux.go. Here the pages stay.
func discard([]byte) {}
