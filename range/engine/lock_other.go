//go:build !linux

package engine

import "os"

// lockOpenFile takes a flock, which on macOS and the BSDs also conflicts with POSIX locks.
func lockOpenFile(file *os.File) (descriptorLock, error) { return flock(file) }
