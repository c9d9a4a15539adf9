package main

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/past"
)

// exitDamagedBackup means that a file of a backup is truncated, altered, missing or foreign.
const exitDamagedBackup = 8

// exitDenied means that an object store rejects the credentials, or that no key decrypts a backup.
const exitDenied = 12

// timeText rounds up, so that the text selects the same point when it is given to --time.
func timeText(t time.Time) string { return t.Add(time.Millisecond - 1).UTC().Format(past.TimeLayout) }

func backupCommand(a *app) *cobra.Command {
	cmd := group("backup", "Create, check and restore incremental backups", `Create, check and restore incremental backups.

A LOCATION is a directory or s3://bucket/prefix. The endpoint, region and credentials
of an object store come from the AWS_* variables and from AWS's shared files.`)
	list, verifying := &backupList{app: a}, &backupList{app: a, verifies: true}
	verify := &cobra.Command{Use: "verify LOCATION", Short: "Read every file of a backup location and check it", Args: cobra.ExactArgs(1), RunE: verifying.run}
	addIdentityFlag(verify, &verifying.identityFiles)
	a.addWithOutput(cmd, verify, backupCreateCommand(a), backupPruneCommand(a),
		&cobra.Command{Use: "list LOCATION", Short: "List the backups of a location and the revisions that they cover", Args: cobra.ExactArgs(1), RunE: list.run})
	cmd.AddCommand(backupRestoreCommand(a))
	return cmd
}

// withBackupExitCode gives the errors of the backup packages their exit codes.
func withBackupExitCode(err error) error {
	switch {
	case errors.Is(err, archive.ErrDamaged):
		return &exitError{exitDamagedBackup, err}
	case errors.Is(err, archive.ErrNotCovered), errors.Is(err, archive.ErrNoBucket):
		return &exitError{exitNotFound, err}
	case errors.Is(err, archive.ErrUnavailable):
		return &exitError{exitNoAnswer, err}
	case errors.Is(err, archive.ErrDenied), errors.Is(err, archive.ErrKey):
		return &exitError{exitDenied, err}
	case errors.Is(err, archive.ErrBusy), errors.Is(err, online.ErrPrefixNotEmpty), errors.Is(err, datadir.ErrNotEmpty):
		return &exitError{exitPrecondition, err}
	}
	return err
}

// backupJSON is a backup in `backup list` and `backup verify`. It describes the files before the problem, if there is one.
type backupJSON struct {
	ID            string `json:"id"`
	ClusterID     uint64 `json:"cluster_id"`
	FirstRevision int64  `json:"first_revision"`
	LastRevision  int64  `json:"last_revision"`
	FirstTime     string `json:"first_time"`
	LastTime      string `json:"last_time"`
	Files         int    `json:"files"`
	Bytes         int64  `json:"bytes"`
	Encrypted     bool   `json:"encrypted"`
	Problem       string `json:"problem,omitempty"`
}

// backupList is `backup list`, and `backup verify`.
type backupList struct {
	*app
	verifies      bool
	identityFiles []string
}

func (c *backupList) run(cmd *cobra.Command, args []string) error {
	catalog, err := listBackups(cmd.Context(), args[0], c.identityFiles)
	for i := 0; err == nil && c.verifies && i < len(catalog.Backups); i++ {
		b, bar := catalog.Backups[i], newStageMeter(c.stderr)
		err = backup.Verify(cmd.Context(), b, bar.update)
		bar.end(err == nil && b.Problem == nil)
	}
	if err == nil {
		err = c.print(catalog)
	} else if c.verifies {
		err = unchangedIfInterrupted(err)
	}
	return withBackupExitCode(err)
}

// print prints a catalog, and returns its problems.
func (c *backupList) print(catalog *archive.Catalog) error {
	var newestID string // that of the backup which a restore takes, unless that is ambiguous
	if newest, err := catalog.Newest(); err != nil {
		warn(c.stderr, err.Error()+".")
	} else {
		newestID = newest.ID
	}
	var backups []backupJSON
	var rows [][]string
	var problems []error
	for _, b := range catalog.Backups {
		j, row := backupJSON{ID: b.ID, Files: len(b.Files)}, []string{b.ID, "-", "-", "-", "-", "0", "0", "ok"}
		if len(b.Files) > 0 {
			j.ClusterID, j.FirstRevision, j.LastRevision = b.Last().ClusterID, b.FirstRevision(), b.Last().Revision
			j.FirstTime, j.LastTime, j.Bytes = timeText(b.Files[0].Time), timeText(b.Last().Time), b.End().Size()
			j.Encrypted = b.Last().Encrypted()
			copy(row[1:], []string{
				strconv.FormatUint(j.ClusterID, 16), fmt.Sprintf("%d-%d", j.FirstRevision, j.LastRevision),
				j.FirstTime, j.LastTime, strconv.Itoa(j.Files), strconv.FormatInt(j.Bytes, 10),
			})
		}
		if b.Problem != nil {
			j.Problem, row[len(row)-1], problems = b.Problem.Error(), "damaged", append(problems, b.Problem)
		}
		backups, rows = append(backups, j), append(rows, row)
	}
	for _, name := range catalog.Strays {
		problems = append(problems, fmt.Errorf("%w: %q does not have the name of a backup file; rename or remove it", archive.ErrDamaged, name))
	}
	c.out.json(object{{"backups", backups}, {"stray_files", notNil(catalog.Strays)}}.withNonZero("newest", newestID))
	c.out.table([]string{"BACKUP", "CLUSTER", "REVISIONS", "FIRST TIME", "LAST TIME", "FILES", "BYTES", "STATE"}, rows)
	return errors.Join(problems...)
}
