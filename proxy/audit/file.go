package audit

import (
	"errors"
	"io"
	"os"

	"go.uber.org/zap"
	"gopkg.in/natefinch/lumberjack.v2"

	"github.com/hawser-kv/hawser/internal/logging"
)

// Destination returns a Config.Open that appends to the file or stream that a rotating writer names.
func Destination(rotating *lumberjack.Logger, logger *zap.Logger) func() (io.WriteCloser, error) {
	path, first := rotating.Filename, true
	return func() (io.WriteCloser, error) {
		// The last process may have left half a line. Later, this one completes its own.
		torn := first && endsInsideLine(path)
		f, err := logging.OpenFile(logging.FileConfig{
			Path: path, Mode: 0o600, Rotation: rotating, Retries: true,
			RotationFailed: func(err error) {
				logger.Warn("cannot rotate the audit log; it keeps growing", zap.String("file", path), zap.Error(err))
			},
		})
		if err != nil {
			return nil, err
		}
		if torn {
			if _, err := io.WriteString(f, "\n"); err != nil {
				return nil, errors.Join(err, f.Close())
			}
		}
		first = false
		return f, nil
	}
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
