// Package scratch provides temporary files that cannot outlive the process, and an external merge sort
// over them (extsort_*.go). Beside a server, the files give way to its data.
//
// It must never trust what it reads back for a sort, or truncate a file that has a name.
package scratch

import (
	"errors"
	"fmt"
	"math"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// ErrNoSpace means that the disk has too little free space for the work.
var ErrNoSpace = errors.New("not enough free disk space")

// Space is a directory for temporary files.
type Space struct {
	// Dir must exist.
	Dir string
	// Reserve is the number of bytes that must stay free.
	Reserve int64
	// Free returns the free bytes. If it is nil, the file system of Dir is asked.
	Free func() (uint64, error)
	// BesideServer means that a running server needs the same disk and processors.
	BesideServer bool
	// SpareCPU, unless nil, reports whether that server can now spare a second core for a sort.
	SpareCPU func() bool
	// Registry, unless nil, gets the files from Open.
	Registry *Registry
	// HasMemory is set if Dir is in memory. It reports whether the process can spare so many bytes for all
	// the files of Registry, which must be set too.
	HasMemory func(bytes int64) bool
}

func (s Space) hasSpareCPU() bool { return !s.BesideServer || s.SpareCPU != nil && s.SpareCPU() }

// Require returns ErrNoSpace unless size more bytes can be written.
func (s Space) Require(size int64) error {
	if s.HasMemory != nil && !s.HasMemory(s.Registry.Bytes()+size) {
		return fmt.Errorf("%w: %s is in memory, and %d MiB more would exceed the memory limit; raise that, or set TMPDIR to a directory on a disk",
			ErrNoSpace, s.Dir, size>>20+1)
	}
	room, err := s.Room()
	if err != nil || room >= size {
		return err
	}
	return fmt.Errorf("%w in %s: %d MiB are needed and %d MiB are free; free some space and try again",
		ErrNoSpace, s.Dir, (size+s.Reserve)>>20+1, (room+s.Reserve)>>20)
}

// Room returns how many more bytes the disk takes beyond the reserve. That may be negative.
func (s Space) Room() (int64, error) {
	const unlimited = math.MaxInt64 / 2
	free, err := s.free()
	if errors.Is(err, vfs.ErrUnsupported) {
		return unlimited, nil // a write that does not fit fails by itself
	}
	if err != nil {
		return 0, fmt.Errorf("check the free space in %s: %w", s.Dir, err)
	}
	return int64(min(free, unlimited)) - s.Reserve, nil
}

func (s Space) free() (uint64, error) {
	if s.Free != nil {
		return s.Free()
	}
	usage, err := vfs.Default.GetDiskUsage(s.Dir)
	return usage.AvailBytes, err
}

// Create returns an empty file that has no name. The system frees its space when it is closed or
// the process dies. It never gives way, so a server uses Open.
func (s Space) Create() (*os.File, error) {
	f, err := os.CreateTemp(s.Dir, "scratch")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
