package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/internal/logging"
)

// ResolvePaths makes the paths of all files and directories absolute, so that a later change of
// the working directory does not affect the server.
func (c *Config) ResolvePaths() error {
	for _, o := range c.options() {
		if o.path == nil || o.path == &c.Audit.Path && logging.IsStream(*o.path) {
			continue
		}
		if err := makeAbsolute(o.path); err != nil {
			return fmt.Errorf("--%s: %w", o.name, err)
		}
	}
	if from := &c.Backups.RestoreFrom; !strings.Contains(*from, ":") { // A mistyped URL must keep its error.
		if err := makeAbsolute(from); err != nil {
			return fmt.Errorf("--restore-from: %w", err)
		}
	}
	c.LogOutputs = slices.Clone(c.LogOutputs)
	for i, output := range c.LogOutputs {
		if !isLogFile(output) {
			continue
		}
		c.LogOutputs[i] = logPath(output)
		if err := makeAbsolute(&c.LogOutputs[i]); err != nil {
			return fmt.Errorf("--log-outputs: %w", err)
		}
	}
	return c.checkAudit()
}

// makeAbsolute differs from filepath.Abs in that a leading ".." keeps its meaning when $PWD is a symbolic link.
func makeAbsolute(path *string) error {
	if *path == "" || filepath.IsAbs(*path) {
		return nil
	}
	dir, err := os.Getwd()
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return fmt.Errorf("find the working directory: %w", err)
	}
	*path = filepath.Join(dir, *path)
	return nil
}
