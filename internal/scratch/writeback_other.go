//go:build !linux

package scratch

import "os"

// startWriteback does nothing: only Linux can write back a part of a file.
func startWriteback(*os.File, int64, int64) error { return nil }
