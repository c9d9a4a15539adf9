package audit

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"gopkg.in/natefinch/lumberjack.v2"
)

// File returns a Config.Open that appends to the file of a rotating writer. A device, pipe or
// link, such as /dev/stdout, is not rotated, because rotation renames the file.
func File(rotating *lumberjack.Logger) func() (io.WriteCloser, error) {
	path, first := rotating.Filename, true
	return func() (io.WriteCloser, error) {
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return nil, err
		}
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
		if err != nil {
			return nil, err
		}
		// The last process may have left half a line. Later, this one completes its own.
		if first && endsInsideLine(path) {
			if _, err := f.WriteString("\n"); err != nil {
				return nil, errors.Join(err, f.Close())
			}
		}
		first = false
		if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
			return f, nil
		}
		return &namedFile{Logger: rotating}, f.Close()
	}
}

// namedFile opens its path again if the file was deleted or renamed since the last write.
type namedFile struct {
	*lumberjack.Logger
	written os.FileInfo
}

func (f *namedFile) Write(lines []byte) (int, error) {
	if now, err := os.Stat(f.Filename); err != nil || !os.SameFile(now, f.written) {
		if err := f.Close(); err != nil {
			return 0, err
		}
	}
	n, err := f.Logger.Write(lines)
	f.written, _ = os.Stat(f.Filename) // Without it, the next write opens the path.
	return n, err
}

func endsInsideLine(path string) bool {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return false
	}
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	var last [1]byte
	_, err = f.ReadAt(last[:], info.Size()-1)
	return err == nil && last[0] != '\n'
}
