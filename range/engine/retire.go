package engine

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// retiredDir holds the data of the member that the node was before it joined again.
const retiredDir = "before-rejoin"

// Retire moves a stopped node's data into the subdirectory kept, in place of what an earlier call
// left there. The directory then has no data, and DiscardIncomplete makes it ready for new data.
func Retire(fs vfs.FS, path string) (kept string, err error) {
	lock, err := lockDataDir(fs, path)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	id, err := readIdentity(fs, path)
	if err != nil {
		return "", err
	}
	if pathExists(fs, fs.PathJoin(path, etcdDir)) { // A later start would import it again.
		return "", fmt.Errorf("%s still holds etcd's data: move %q out of it, so that the node can join again", path, etcdDir)
	}
	kept = fs.PathJoin(path, retiredDir)
	for _, step := range []func() error{
		func() error { return fs.RemoveAll(kept) },
		func() error { return makeDir(fs, kept) },
		func() error { return writeIdentity(fs, kept, id) },
		// This is the commit point. DiscardIncomplete finishes the move after a crash.
		func() error { return replaceFile(fs, path, newFile, nil) },
		func() error { return moveEntry(fs, engineDir, path, kept) },
	} {
		if err := step(); err != nil {
			return "", fmt.Errorf("%s: move the data aside: %w", path, err)
		}
	}
	return kept, nil
}

// HasRetired reports whether the directory holds data that Retire has moved aside.
func HasRetired(fs vfs.FS, path string) bool { return HasData(fs, fs.PathJoin(path, retiredDir)) }

// DiscardIncomplete removes the remains of an interrupted first start or restore, so that the
// directory can get another identity. It leaves a directory with data alone.
func DiscardIncomplete(fs vfs.FS, path string) (err error) {
	has := func(names ...string) bool { return pathExists(fs, fs.PathJoin(append([]string{path}, names...)...)) }
	if !has(newFile) && !has(stagingDir) {
		if has(engineDir) && !has(identityFile) {
			return fmt.Errorf("%s: the file %s is missing: %w", path, identityFile, ErrDamaged)
		}
		return nil
	}
	lock, err := lockDataDir(fs, path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if HasData(fs, path) {
		return nil
	}
	if has(engineDir) && has(retiredDir, identityFile) && !has(retiredDir, engineDir) {
		if err := moveEntry(fs, engineDir, path, fs.PathJoin(path, retiredDir)); err != nil {
			return fmt.Errorf("%s: move the data aside: %w", path, err)
		}
	}
	// The last two mark the others as incomplete.
	return removeEntries(fs, path, engineDir, identityFile, stagingDir, newFile)
}
