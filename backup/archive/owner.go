package archive

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// owner is the user and group of a file. The zero value is root's.
type owner struct{ uid, gid int }

// KeepOwner has root give its new files to the owner of the location's newest file, who could otherwise not
// continue the backup. It does nothing for other users, and in an object store.
func (d *Dir) KeepOwner() error {
	l, ok := d.session.(*lockedDirectory)
	if !ok || os.Geteuid() != 0 {
		return nil
	}
	entries, err := os.ReadDir(l.path)
	for _, entry := range slices.Backward(entries) {
		if namePattern.MatchString(entry.Name()) {
			return l.adoptOwnerOf(filepath.Join(l.path, entry.Name()))
		}
	}
	return err
}

// KeepDirectoryOwner is KeepOwner for a location that a server writes to. Without a file of that server, the
// owner is that of the directory or, if Lock has created that, of its parent.
func (d *Dir) KeepDirectoryOwner() error {
	l, ok := d.session.(*lockedDirectory)
	if !ok || os.Geteuid() != 0 {
		return nil
	}
	existing := l.path
	if len(l.created) > 0 {
		existing = filepath.Dir(l.created[len(l.created)-1])
	}
	if err := l.adoptOwnerOf(existing); err != nil {
		return err
	}
	for _, path := range l.created {
		if err := os.Lchown(path, l.owner.uid, l.owner.gid); err != nil && l.owner.uid != 0 {
			return err
		}
	}
	return d.KeepOwner()
}

// CheckReadable fails if this process is denied a directory or one of its backup files, as after a backup by root.
// It leaves any other failure to the writer.
func CheckReadable(path string) error {
	objects, err := directory(path).List()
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
	if o := ownerOf(info); o.uid != 0 {
		d.owner = o
	}
	return nil
}

// give changes the owner of a new file, unless the file system has already chosen that user.
func (o owner) give(file *os.File) error {
	if o.uid == 0 {
		return nil
	}
	info, err := file.Stat()
	if err != nil || ownerOf(info).uid == o.uid {
		return err
	}
	if err := file.Chown(o.uid, o.gid); err != nil {
		return fmt.Errorf("the location belongs to user %d, so run the command as that user: %w", o.uid, err)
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
