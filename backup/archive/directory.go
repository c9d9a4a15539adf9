package archive

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// directory is a Store in the file system. Its reads end with ctx.
type directory struct {
	ctx  context.Context
	path string
}

// section is a part of a directory's file.
type section struct {
	io.Closer
	ctx  context.Context
	part io.Reader
}

func (s section) Read(b []byte) (int, error) {
	if err := s.ctx.Err(); err != nil {
		return 0, err
	}
	return s.part.Read(b)
}

// OpenDirectory is an Opener of paths.
func OpenDirectory(ctx context.Context, path string) (Store, error) {
	if err := CheckURL(path); err != nil {
		return nil, err
	} else if IsURL(path) {
		return nil, errors.New("this program can keep backups only in directories")
	}
	return directory{ctx, path}, nil
}

func (d directory) String() string { return d.path }

func (d directory) Each(n int, read func(i int)) {
	for i := range n {
		read(i)
	}
}

func (d directory) List(after string) (objects []Object, _ error) {
	if info, err := os.Stat(d.path); errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
		return nil, fmt.Errorf("%w: %s is not a directory; give one that 'hawser backup create' wrote", ErrNotCovered, d)
	}
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), suffix) || entry.Name() <= after {
			continue
		}
		o := Object{Name: entry.Name(), Size: -1}
		if info, err := os.Stat(filepath.Join(d.path, o.Name)); err == nil && info.Mode().IsRegular() {
			o.Size = info.Size()
		} else if errors.Is(err, fs.ErrNotExist) && entry.Type().IsRegular() {
			continue // It was deleted meanwhile.
		} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		objects = append(objects, o)
	}
	return objects, nil
}

func (d directory) Open(name string, offset, length int64) (io.ReadCloser, error) {
	file, err := os.Open(filepath.Join(d.path, name))
	if err != nil {
		return nil, err
	}
	return section{file, d.ctx, io.NewSectionReader(file, offset, length)}, nil
}

// lockedDirectory is the Session of a directory.
type lockedDirectory struct {
	path   string
	handle *os.File
	// partialPrefix starts the names of this writer's unfinished files.
	partialPrefix string
	// created are the directories that Lock has made, from the innermost on.
	created []string
	// uid and gid own the new files, unless uid is root's.
	uid, gid int
}

// Lock creates the directory if needed.
func (d directory) Lock() (Session, error) {
	created := missingDirectories(d.path)
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return nil, err
	}
	handle, err := os.Open(d.path)
	if err != nil {
		return nil, err
	}
	l := &lockedDirectory{path: d.path, handle: handle, created: created}
	locked, err := lockExclusive(handle)
	if err == nil {
		scope := rand.Text() // Without a lock, no other writer is known to have ended.
		if locked {
			scope = cmp.Or(lockScope(handle), scope)
		}
		l.partialPrefix = partialPrefixOf(scope)
		err = l.removeAbandoned(true)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", d, err), l.Close())
	}
	return l, nil
}

func (d *lockedDirectory) Close() error { return d.handle.Close() }

func (d *lockedDirectory) Create(name string) (Upload, error) {
	if strings.HasSuffix(name, fileName("", 0)) {
		_ = d.removeAbandoned(false) // A follower locks only once. The next Lock reports a failure.
	}
	file, err := os.CreateTemp(d.path, d.partialPrefix)
	if err != nil {
		return nil, writeError(err)
	}
	// NFS shows other machines the locks of files, though not those of directories.
	_, _ = lockExclusive(file) // Its name and its age protect it too.
	partial := &partialFile{dir: d, name: name, file: file}
	if err := d.give(file); err != nil {
		partial.Discard()
		return nil, err
	}
	return partial, nil
}

func (d *lockedDirectory) Delete(name string) error {
	if err := os.Remove(filepath.Join(d.path, name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// publish gives a temporary file its name. It never replaces a file, because the lock may not reach
// a writer on another machine.
func (d *lockedDirectory) publish(temporary, name string) error {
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

// partialFile is the Upload of a directory.
type partialFile struct {
	dir  *lockedDirectory
	name string
	file *os.File
	// unsynced bytes were written since the last sync. fastest is the duration of the fastest sync, 0 before the first.
	unsynced int64
	fastest  time.Duration
}

func (p *partialFile) Write(b []byte) (int, error) {
	n, err := p.file.Write(b)
	if p.unsynced += int64(n); err == nil {
		err = p.syncIfDue()
	}
	return n, writeError(err)
}

func (p *partialFile) Commit() error {
	if err := cmp.Or(p.file.Sync(), p.file.Close()); err != nil {
		return writeError(err)
	}
	return p.dir.publish(p.file.Name(), p.name)
}

func (p *partialFile) Discard() {
	_, _ = p.file.Close(), os.Remove(p.file.Name()) // The next Lock removes what is left.
}

func writeError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("cannot write the backup: %w; earlier files are intact, so check the disk and run the command again", err)
}
