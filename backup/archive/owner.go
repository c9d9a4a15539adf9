package archive

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

func (d *lockedDirectory) KeepOwner(orDirectory bool) error {
	if os.Geteuid() != 0 {
		return nil
	}
	if orDirectory {
		if err := d.adoptDirectoryOwner(); err != nil {
			return err
		}
	}
	entries, err := os.ReadDir(d.path)
	for _, entry := range slices.Backward(entries) {
		if namePattern.MatchString(entry.Name()) {
			return d.adoptOwnerOf(filepath.Join(d.path, entry.Name()))
		}
	}
	return err
}

// adoptDirectoryOwner takes the owner of the nearest directory that existed before Lock, and gives it those that Lock has made.
func (d *lockedDirectory) adoptDirectoryOwner() error {
	existing := d.path
	if len(d.created) > 0 {
		existing = filepath.Dir(d.created[len(d.created)-1])
	}
	if err := d.adoptOwnerOf(existing); err != nil {
		return err
	}
	for _, path := range d.created {
		if err := os.Lchown(path, d.uid, d.gid); err != nil && d.uid != 0 {
			return err
		}
	}
	return nil
}

// CheckReadable fails if this process is denied a directory or one of its backup files, as after a backup by root.
// It leaves any other failure to the writer.
func CheckReadable(path string) error {
	objects, err := directory{path: path}.List("")
	for _, o := range objects {
		if o.Size < 0 || !namePattern.MatchString(o.Name) {
			continue
		}
		var file *os.File
		if file, err = os.Open(filepath.Join(path, o.Name)); err == nil {
			_ = file.Close() // Nothing was written.
		} else if errors.Is(err, fs.ErrPermission) {
			break
		}
	}
	if errors.Is(err, fs.ErrPermission) {
		return err
	}
	return nil
}

// WithOwnerHint adds the remedy to a server's error about a directory's permissions.
func WithOwnerHint(err error, url string) error {
	if IsURL(url) || !errors.Is(err, fs.ErrPermission) {
		return err
	}
	return fmt.Errorf("%w; give the location to the server's user with `chown -R %d %s`, or use another one", err, os.Geteuid(), url)
}

// adoptOwnerOf makes the owner of a path that of new files, unless it is root.
func (d *lockedDirectory) adoptOwnerOf(path string) error {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // It was pruned meanwhile.
	} else if err != nil {
		return err
	}
	if stat := info.Sys().(*syscall.Stat_t); stat.Uid != 0 {
		d.uid, d.gid = int(stat.Uid), int(stat.Gid)
	}
	return nil
}

// give changes the owner of a new file, unless the file system has already chosen that user.
func (d *lockedDirectory) give(file *os.File) error {
	if d.uid == 0 {
		return nil
	}
	info, err := file.Stat()
	if err != nil || int(info.Sys().(*syscall.Stat_t).Uid) == d.uid {
		return err
	}
	if err := file.Chown(d.uid, d.gid); err != nil {
		return fmt.Errorf("the location belongs to user %d, so run the command as that user: %w", d.uid, err)
	}
	return nil
}

// missingDirectories returns a path and its parents, as far as they do not exist.
func missingDirectories(path string) (missing []string) {
	for path = filepath.Clean(path); path != filepath.Dir(path); path = filepath.Dir(path) {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		missing = append(missing, path)
	}
	return missing
}
