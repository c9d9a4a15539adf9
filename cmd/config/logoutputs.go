package config

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"gopkg.in/natefinch/lumberjack.v2"
)

const journalOutput = "systemd/journal"

func checkLogOutputs(outputs []string) error {
	switch {
	case slices.Contains(outputs, journalOutput):
		return errors.New("the journal is reached only through stderr")
	case slices.Contains(outputs, "default") && len(outputs) > 1:
		return errors.New("default cannot be combined with other outputs; use stderr instead")
	}
	return nil
}

func journalAsStderr(text string) string { return strings.ReplaceAll(text, journalOutput, "stderr") }

func isLogFile(output string) bool {
	return output != "default" && output != "stderr" && output != "stdout"
}

// rotatingFile returns a writer that rotates path as LogRotationJSON says. It opens nothing.
func (c *Config) rotatingFile(path string) (*lumberjack.Logger, error) {
	file := &lumberjack.Logger{}
	if err := json.Unmarshal([]byte(c.LogRotationJSON), file); err != nil {
		return nil, err
	}
	if file.MaxSize < 0 {
		return nil, errors.New("maxsize must not be negative")
	}
	file.Filename = path
	return file, nil
}

func (c *Config) openLogOutputs() (sink zapcore.WriteSyncer, closeAll func(), err error) {
	var writers []zapcore.WriteSyncer
	var files []io.Closer
	closeAll = func() {
		for _, f := range files {
			_ = f.Close() // nowhere left to report it
		}
	}
	for _, output := range c.LogOutputs {
		switch output {
		case "default", "stderr":
			writers = append(writers, os.Stderr)
		case "stdout":
			writers = append(writers, os.Stdout)
		default:
			f, err := c.openLogFile(strings.TrimPrefix(output, "file://"))
			if err != nil {
				closeAll()
				return nil, nil, err
			}
			writers, files = append(writers, zapcore.AddSync(f)), append(files, f)
		}
	}
	return zap.CombineWriteSyncers(writers...), closeAll, nil
}

// openLogFile opens the file even if it is rotated, so that a bad path fails the start.
func (c *Config) openLogFile(path string) (io.WriteCloser, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o666)
	if err != nil {
		return nil, err
	}
	// Rotation renames the file, which must not happen to a device or a link such as /dev/stdout.
	if info, err := os.Lstat(path); !c.EnableLogRotation || err != nil || !info.Mode().IsRegular() {
		return f, nil
	}
	if err := f.Close(); err != nil {
		return nil, err
	}
	return c.rotatingFile(path)
}
