package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/past"
)

// name returns the user as a table shows it.
func (a *Author) name() string {
	name := cmp.Or(a.User, "(anonymous)")
	if a.Tenant != "" {
		name += " of " + a.Tenant
	}
	return visibleText(name)
}

// auditLogs is the flag --audit-log and what its files say.
type auditLogs struct {
	paths   []string
	authors authorIndex
	// after, upTo and stderr are the arguments of read. seen keeps it from reading anything twice.
	after, upTo int64
	stderr      io.Writer
	seen        []os.FileInfo
}

func (l *auditLogs) addFlag(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&l.paths, "audit-log", nil, "audit log that names the user and address of each change; repeat it for each server's, or give a directory")
}

func (l *auditLogs) given() bool { return len(l.paths) > 0 }

// read indexes the calls with after < revision <= upTo, and warns of all that it skips.
func (l *auditLogs) read(stderr io.Writer, after, upTo int64) error {
	l.after, l.upTo, l.stderr = after, upTo, stderr
	for _, path := range l.paths {
		info, err := os.Stat(path)
		if err == nil {
			err = l.readPath(path, info, true)
		}
		if err != nil {
			return failf(exitUsage, "--audit-log: %w", err)
		}
	}
	return nil
}

// authorOf returns nil unless the logs prove who made a change.
func (l *auditLogs) authorOf(source *past.Source, c *past.Change) *Author {
	if !l.given() {
		return nil
	}
	cluster := source.Provenance()
	date := source.DateOf(c.Revision)
	change := authoredChange{Key: slices.Concat(cluster.GetCallerPrefix(), c.Key), Revision: c.Revision, Delete: c.IsDelete(), After: date.After, By: date.By}
	return l.authors.Of(change, cluster)
}

func (l *auditLogs) warnf(format string, args ...any) {
	warn(l.stderr, visibleText(fmt.Sprintf(format, args...)))
}

// readPath reads a file or a directory. given means that the command line names it, so it may also be a pipe.
func (l *auditLogs) readPath(path string, info os.FileInfo, given bool) error {
	if slices.ContainsFunc(l.seen, func(seen os.FileInfo) bool { return os.SameFile(seen, info) }) {
		return nil
	}
	l.seen = append(l.seen, info)
	switch {
	case info.IsDir():
		return l.readDirectory(path, given)
	case given || info.Mode().IsRegular():
		return l.readFile(path, given)
	}
	l.warnf("Skipped %s, which is not a file", path)
	return nil
}

func (l *auditLogs) readDirectory(path string, given bool) error {
	entries, err := os.ReadDir(path)
	switch {
	case err != nil && given:
		return err
	case err != nil: // such as lost+found
		l.warnf("Skipped a directory: %v", err)
	case len(entries) == 0:
		l.warnf("%s has no audit record", path)
	}
	for _, e := range entries {
		inner := filepath.Join(path, e.Name())
		if info, err := os.Stat(inner); err != nil {
			l.warnf("Skipped a file: %v", err)
		} else if err := l.readPath(inner, info, false); err != nil {
			return err
		}
	}
	return nil
}

func (l *auditLogs) readFile(path string, given bool) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	s, err := l.authors.Read(file, l.after, l.upTo)
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", path, err)
	case s.Records == 0 && s.Unreadable > 0 && given:
		return fmt.Errorf("%s has no audit record (%w); a log has one JSON object on each line, and is plain text or in gzip", path, s.Cause)
	case s.Records == 0:
		l.warnf("Skipped %s, which has no audit record", path)
	case s.Unreadable > 0:
		l.warnf("Some changes may lack their user: skipped %d of the lines of %s, first %v", s.Unreadable, path, s.Cause)
	}
	if s.Dropped > 0 {
		l.warnf("Some changes may lack their user: the server dropped %d records from %s", s.Dropped, path)
	}
	return nil
}
