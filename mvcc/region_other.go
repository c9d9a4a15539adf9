//go:build !unix

package mvcc

// reserve: see region_unix.go. Here all memory is Go's.
func reserve(int) []byte { return nil }

func unreserve([]byte) {}

func discard([]byte) {}
