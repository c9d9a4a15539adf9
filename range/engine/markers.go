package engine

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// markerFS orders the directory updates with which Pebble switches to a new manifest. Pebble creates
// the manifest, creates a marker file that names it, removes the old marker, and only then syncs the
// directory. A power failure could keep any subset: a marker without its manifest, or no marker.
type markerFS struct{ vfs.FS }

// Create makes the directory's entries durable before a marker can refer to one.
func (fs markerFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := fs.syncBeforeMarker(name); err != nil {
		return nil, err
	}
	return fs.FS.Create(name, c)
}

// Remove makes a marker's successor durable before the marker goes.
func (fs markerFS) Remove(name string) error {
	if err := fs.syncBeforeMarker(name); err != nil {
		return err
	}
	return fs.FS.Remove(name)
}

func (fs markerFS) syncBeforeMarker(name string) error {
	if !strings.HasPrefix(fs.PathBase(name), "marker.") {
		return nil
	}
	return syncDir(fs.FS, fs.PathDir(name))
}
