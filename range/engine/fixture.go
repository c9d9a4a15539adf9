package engine

import (
	"math"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Fixture is a file of a data directory that belongs to the server and not to its data. It may exist before the data,
// and stays when that is restored or moved aside.
type Fixture struct {
	FS            vfs.FS
	DataDir, Base string
}

func (f Fixture) dir() string { return f.FS.PathJoin(f.DataDir, fixturesDir) }

// Name returns the file's path.
func (f Fixture) Name() string { return f.FS.PathJoin(f.dir(), f.Base) }

// Read returns the content, or nil if there is no file.
func (f Fixture) Read() ([]byte, error) { return readIfExists(f.FS, f.dir(), f.Base, math.MaxInt64) }

// Write replaces the content durably.
func (f Fixture) Write(content []byte) error {
	if err := makeDir(f.FS, f.dir()); err != nil {
		return err
	}
	return replaceFile(f.FS, f.dir(), f.Base, content)
}
