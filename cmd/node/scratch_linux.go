package node

import "golang.org/x/sys/unix"

// isInMemory reports whether a directory is known to be on tmpfs or ramfs.
func isInMemory(dir string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(dir, &fs) == nil && (fs.Type == unix.TMPFS_MAGIC || uint32(fs.Type) == unix.RAMFS_MAGIC)
}
