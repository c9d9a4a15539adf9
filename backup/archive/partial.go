package archive

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	// partialPrefix starts the name of a file that is being written.
	partialPrefix = ".partial-"
	// abandonedAfter is far above any pause of a writer, and any difference between clocks.
	abandonedAfter = 24 * time.Hour
)

// partialPrefixOf returns the prefix that the writers within reach of one lock share.
func partialPrefixOf(lockScope string) string {
	sum := sha256.Sum256([]byte(lockScope))
	return fmt.Sprintf("%s%x-", partialPrefix, sum[:8])
}

// removeAbandoned removes the unfinished files that no writer can still need: old ones, and with
// predecessors those of earlier holders of the directory's lock.
func (d *lockedDirectory) removeAbandoned(predecessors bool) error {
	entries, err := os.ReadDir(d.path)
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), partialPrefix) {
			continue
		}
		info, failed := entry.Info()
		if failed == nil && (predecessors && strings.HasPrefix(entry.Name(), d.partialPrefix) || time.Since(info.ModTime()) > abandonedAfter) {
			failed = removeUnlocked(filepath.Join(d.path, entry.Name()))
		}
		if !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return err
}

func removeUnlocked(path string) error {
	if f, err := os.OpenFile(path, os.O_RDWR, 0); err == nil {
		_, err = lockExclusive(f)
		if _ = f.Close(); errors.Is(err, ErrBusy) {
			return nil
		}
	}
	return os.Remove(path)
}
