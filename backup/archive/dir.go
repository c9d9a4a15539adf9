package archive

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// maxBackupNumber fills the digits that an ID has for it.
const maxBackupNumber = 999_999

// ErrBusy means that another process writes to the directory.
var ErrBusy = errors.New("another process is writing a backup to this directory; wait for it, or use another directory")

// Dir is a backup directory that is locked for writing.
type Dir struct {
	path   string
	handle *os.File
	// partialPrefix starts the names of this writer's unfinished files.
	partialPrefix string
}

// Lock creates the directory if needed, locks it and removes the remains of interrupted writers.
func Lock(path string) (*Dir, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, err
	}
	handle, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	d := &Dir{path: path, handle: handle}
	locked, err := lockExclusive(handle)
	if err == nil {
		scope := rand.Text() // Without a lock, no other writer is known to have ended.
		if locked {
			scope = cmp.Or(lockScope(handle), scope)
		}
		d.partialPrefix = partialPrefixOf(scope)
		err = d.removeAbandoned(true)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", path, err), d.Close())
	}
	return d, nil
}

// Close unlocks the directory.
func (d *Dir) Close() error { return d.handle.Close() }

// Head returns the end of the newest backup. If that is ambiguous it takes the candidate with the
// highest ID, so that a backup which was started because of the ambiguity is continued. It checks
// the summaries and states of the files, but does not read their versions. Errors: ErrNotCovered if
// there is no backup, ErrDamaged.
func (d *Dir) Head() (*Head, error) {
	chains, _, err := scan(d.path)
	if err != nil {
		return nil, err
	}
	extents, err := extentsOf(d.path, chains)
	if err != nil {
		return nil, err
	}
	b, err := chains[slices.Max(rank(extents).leading)].load(d.path)
	if err != nil {
		return nil, err
	}
	if b.Problem != nil {
		return nil, b.Problem
	}
	state, _, err := b.End().State()
	if err != nil {
		return nil, err
	}
	return &Head{File: b.Last(), State: state, Started: b.Files[0].Time}, nil
}

// Holds reports whether the first and the last file of a backup still exist.
func (d *Dir) Holds(h *Head) bool {
	_, first := os.Stat(filepath.Join(d.path, fileName(h.File.Backup, 0)))
	_, last := os.Stat(h.File.path)
	return first == nil && last == nil
}

func (d *Dir) newID() (string, error) {
	chains, _, err := scan(d.path)
	if err != nil && !errors.Is(err, ErrNotCovered) {
		return "", err
	}
	number := 0
	if len(chains) > 0 {
		number = numberOf(chains[len(chains)-1].id)
	}
	if number == maxBackupNumber {
		return "", fmt.Errorf("%s has no backup numbers left; use another directory", d.path)
	}
	var random [4]byte
	_, _ = rand.Read(random[:]) // It never fails.
	return fmt.Sprintf("%06d-%x", number+1, random), nil
}

// publish gives a temporary file its name. It never replaces a file, because the lock may not reach
// a writer on another machine.
func (d *Dir) publish(temporary, name string) error {
	path := filepath.Join(d.path, name)
	err := os.Link(temporary, path)
	if err != nil { // The name is taken, or the file system has no hard links.
		if _, err = os.Lstat(path); err == nil {
			return fmt.Errorf("%s: %w", d.path, ErrBusy)
		} else if errors.Is(err, fs.ErrNotExist) {
			err = os.Rename(temporary, path)
		}
	}
	if err == nil {
		err = syncDir(d.handle)
	}
	return writeError(err)
}
