package config

import (
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"gopkg.in/natefinch/lumberjack.v2"

	"github.com/hawser-kv/hawser/internal/logging"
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
	return !logging.IsStream(logPath(output))
}

// logPath returns the logging.FileConfig.Path of an output.
func logPath(output string) string {
	if output == "default" {
		return "stderr"
	}
	return strings.TrimPrefix(output, "file://")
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

// openLogOutputs opens every output, so that a bad path fails the start. rotationFailed is called
// during a write to the sink.
func (c *Config) openLogOutputs(rotationFailed func(path string, err error)) (sink zapcore.WriteSyncer, closeAll func(), err error) {
	var writers []zapcore.WriteSyncer
	var files []io.Closer
	closeAll = func() {
		for _, f := range files {
			_ = f.Close() // nowhere left to report it
		}
	}
	for _, output := range c.LogOutputs {
		cfg := logging.FileConfig{Path: logPath(output), Mode: 0o666, RotationFailed: func(err error) { rotationFailed(logPath(output), err) }}
		if c.EnableLogRotation {
			cfg.Rotation, _ = c.rotatingFile(cfg.Path) // Validate has checked it.
		}
		f, err := logging.OpenFile(cfg)
		if err != nil {
			closeAll()
			return nil, nil, err
		}
		writers, files = append(writers, zapcore.AddSync(f)), append(files, f)
	}
	return zap.CombineWriteSyncers(writers...), closeAll, nil
}
