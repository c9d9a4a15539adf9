package engine

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// etcdSnapDir, inside etcdDir, holds etcd's database. FinishImport renames it to setAsideDir.
	etcdSnapDir, setAsideDir = "snap", "snap.imported"
	// finishedLine ends importedFile once etcd's database is set aside.
	finishedLine = "etcd's database was set aside\n"
	// placeholder is the content of the file that takes the place of etcdSnapDir.
	placeholder = `Hawser imported this etcd data directory, and keeps its data beside "member".
etcd's database is now in "snap.imported". It lacks every write since the import.
This file stops etcd from serving it and backup jobs from copying it.

To back up the current data, or to move it to etcd: etcdctl snapshot save
To run etcd on the outdated data: stop Hawser, then rm snap && mv snap.imported snap
`
)

// Import describes how a data directory was made from etcd's.
type Import struct {
	// Source is what Staging.Commit was given.
	Source string
	// Finished is true once FinishImport has succeeded. Until then, Time is that of the commit.
	Finished bool
	Time     time.Time
}

// ReadImport returns nil if dir was not imported.
func ReadImport(fs vfs.FS, dir string) (*Import, error) {
	record, err := readIfExists(fs, dir, importedFile, 4096)
	if err != nil || len(record) == 0 {
		return nil, err
	}
	info, err := fs.Stat(fs.PathJoin(dir, importedFile))
	if err != nil {
		return nil, err
	}
	source, finished := strings.CutSuffix(string(record), finishedLine)
	return &Import{Source: source, Finished: finished, Time: info.ModTime()}, nil
}

// SetAsidePath returns the directory to which FinishImport moves etcd's database.
func SetAsidePath(fs vfs.FS, dir string) string { return fs.PathJoin(dir, etcdDir, setAsideDir) }

// FinishImport moves etcd's outdated database out of the path where etcd and backup jobs expect it.
// A regular file replaces its directory, because etcd would create a missing database and serve it.
// The caller has checked that the database is the imported one. After a crash or an error, call it
// again.
func FinishImport(fs vfs.FS, dir string) (err error) {
	lock, err := lockDataDir(fs, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	imported, err := ReadImport(fs, dir)
	if err != nil || imported == nil || imported.Finished {
		return err
	}
	if err := setEtcdAside(fs, dir); err != nil {
		return err
	}
	return replaceFile(fs, dir, importedFile, []byte(imported.Source+finishedLine))
}

func setEtcdAside(fs vfs.FS, dir string) error {
	member, aside := fs.PathJoin(dir, etcdDir), SetAsidePath(fs, dir)
	snap := fs.PathJoin(member, etcdSnapDir)
	switch info, err := fs.Stat(snap); {
	case errors.Is(err, os.ErrNotExist):
	case err != nil:
		return err
	case info.IsDir():
		// What an earlier import has set aside is kept under another name.
		free := aside
		for n := 1; pathExists(fs, free); n++ {
			free = fmt.Sprintf("%s.%d", aside, n)
		}
		if free != aside {
			if err := fs.Rename(aside, free); err != nil {
				return err
			}
		}
		if err := errors.Join(fs.Rename(snap, aside), syncDir(fs, member)); err != nil {
			return err
		}
	}
	if !pathExists(fs, aside) {
		return nil // The operator has deleted etcd's files.
	}
	return replaceFile(fs, member, etcdSnapDir, []byte(placeholder))
}
