package engine

import (
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// creation describes a data directory as it was before Open gave it an identity.
type creation struct {
	// fs reports its errors instead of ending the process.
	fs      vfs.FS
	path    string
	existed bool
	entries []string
}

// undo removes what Open has created. The engine is closed, and the directory still locked.
func (c *creation) undo() error {
	// NEW marks what a crash leaves as incomplete.
	if err := replaceFile(c.fs, c.path, newFile, nil); err != nil {
		return err
	}
	added := slices.DeleteFunc([]string{engineDir, identityFile, newFile}, func(name string) bool { return slices.Contains(c.entries, name) })
	if err := removeEntries(c.fs, c.path, added...); err != nil {
		return err
	}
	// Neither holds data. Windows keeps a locked file, and a directory with other files stays.
	if !slices.Contains(c.entries, lockFile) {
		_ = c.fs.Remove(c.fs.PathJoin(c.path, lockFile))
	}
	if !c.existed {
		_ = c.fs.Remove(c.path)
	}
	return nil
}
