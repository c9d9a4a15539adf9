package config

import (
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"gopkg.in/natefinch/lumberjack.v2"
)

// defaultAuditRotation keeps the audit log at about 1 GiB.
const defaultAuditRotation = `{"maxsize": 100, "maxbackups": 10}`

// Audit configures the audit log.
type Audit struct {
	// Path is empty if there is no audit log.
	Path string
	// Reads adds reads and watches.
	Reads bool
	// RotationJSON has the keys of lumberjack.Logger.
	RotationJSON string
}

func (c *Config) auditOptions() []option {
	return []option{
		protective(pathOption("audit-log-path", "file for an audit log of writes and administration, in JSON lines; - for stdout", &c.Audit.Path)),
		protective(boolOption("audit-log-reads", "add reads and watches to the audit log", &c.Audit.Reads)),
		textOption("audit-log-rotation-config-json", "rotation of the audit log; maxsize is in MiB, maxage in days",
			&c.Audit.RotationJSON, func(text string) error {
				_, err := Audit{RotationJSON: text}.File()
				return err
			}).byDefault(defaultAuditRotation),
	}
}

// File returns a writer that rotates the log. It opens nothing. An unknown setting is an error,
// because a misspelled one could keep or delete more than was meant.
func (a Audit) File() (*lumberjack.Logger, error) {
	file := &lumberjack.Logger{}
	d := json.NewDecoder(strings.NewReader(a.RotationJSON))
	d.DisallowUnknownFields()
	if !json.Valid([]byte(a.RotationJSON)) || d.Decode(file) != nil || file.Filename != "" {
		return nil, errors.New("must be a JSON object with any of maxsize, maxage, maxbackups, localtime and compress")
	}
	if min(file.MaxSize, file.MaxAge, file.MaxBackups) < 0 || max(file.MaxSize, file.MaxAge) > 100_000 {
		return nil, errors.New("maxsize and maxage must be from 0 to 100000, and maxbackups must not be negative")
	}
	file.Filename = a.Path
	return file, nil
}

func (c *Config) checkAudit() error {
	isAuditLog := func(output string) bool {
		return isLogFile(output) && filepath.Clean(logPath(output)) == filepath.Clean(c.Audit.Path)
	}
	if c.Audit.Path != "" && slices.ContainsFunc(c.LogOutputs, isAuditLog) {
		return errors.New("--audit-log-path is also in --log-outputs; give the audit log its own file")
	}
	return nil
}
