package engine

import "github.com/cockroachdb/pebble/v2/vfs"

// HasData reports whether a node has completed its first start in dir. It takes no lock and
// validates nothing; Open does both.
func HasData(fs vfs.FS, dir string) bool {
	return HasIdentity(fs, dir) && !pathExists(fs, fs.PathJoin(dir, newFile))
}
