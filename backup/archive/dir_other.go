//go:build !unix

package archive

import "os"

// These systems can neither lock nor sync a directory. publish keeps writers apart.

func lockExclusive(*os.File) error { return nil }
func syncDir(*os.File) error       { return nil }
