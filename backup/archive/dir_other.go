//go:build !unix

package archive

import (
	"io/fs"
	"os"
)

// These systems can neither lock nor sync a directory. publish keeps writers apart.

func lockExclusive(*os.File) (bool, error) { return false, nil }
func lockScope(*os.File) string            { return "" }
func ownerOf(fs.FileInfo) owner            { return owner{} }
func syncDir(*os.File) error               { return nil }
