package main

import (
	"cmp"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/cmd/hawser/internal/authors"
	"github.com/hawser-kv/hawser/cmd/hawser/internal/past"
)

type authorJSON struct {
	User     string `json:"user"`
	Tenant   string `json:"tenant,omitempty"`
	Address  string `json:"address"`
	Inferred bool   `json:"inferred,omitempty"`
}

// name returns the user as a table shows it.
func (a *authorJSON) name() string {
	name := cmp.Or(a.User, "(anonymous)")
	if a.Tenant != "" {
		name += " of " + a.Tenant
	}
	if a.Inferred {
		name += " (inferred)"
	}
	return name
}

// auditLogs is the flag --audit-log and what its files say.
type auditLogs struct {
	paths   []string
	authors authors.Index
}

func (l *auditLogs) addFlag(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&l.paths, "audit-log", nil, "audit log that names the user and address of each change; repeat it for each server's, or give a directory")
}

func (l *auditLogs) given() bool { return len(l.paths) > 0 }

// read indexes the calls with after < revision <= upTo.
func (l *auditLogs) read(stderr io.Writer, after, upTo int64) error {
	for _, path := range l.paths {
		paths := []string{path}
		if entries, err := os.ReadDir(path); err == nil {
			paths = nil
			for _, e := range entries {
				if info, err := os.Stat(path + "/" + e.Name()); err == nil && info.Mode().IsRegular() {
					paths = append(paths, path+"/"+e.Name())
				}
			}
		}
		before := l.authors.Records
		for _, path := range paths {
			if err := l.readFile(path, after, upTo); err != nil {
				return failf(exitUsage, "--audit-log: %w", err)
			}
		}
		if l.authors.Records == before {
			warn(stderr, path+" has no audit record")
		}
	}
	if l.authors.Dropped > 0 || l.authors.Unreadable > 0 {
		warn(stderr, fmt.Sprintf("Some changes may lack their user: the servers dropped %d audit records, and %d lines are no records", l.authors.Dropped, l.authors.Unreadable))
	}
	return nil
}

func (l *auditLogs) readFile(path string, after, upTo int64) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := l.authors.Read(file, after, upTo); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// authorOf returns nil if no audit log has the change.
func (l *auditLogs) authorOf(source *past.Source, c *past.Change) *authorJSON {
	date := source.DateOf(c.Revision)
	a, found := l.authors.Of(authors.Change{Key: c.Key, Revision: c.Revision, Delete: c.IsDelete(), After: date.After, By: date.By})
	if !found {
		return nil
	}
	return &authorJSON{User: a.User, Tenant: a.Tenant, Address: a.Address, Inferred: a.Inferred}
}
