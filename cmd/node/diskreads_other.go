//go:build !linux

package node

// diskReadBytes is known only on Linux.
func diskReadBytes() (_ int64, known bool) { return 0, false }
