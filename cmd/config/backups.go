package config

import (
	"fmt"
	"strconv"
)

// BackupConfig says where a member may write scheduled backups, and where a new cluster finds its data.
type BackupConfig struct {
	// AllowedURLs are the locations at or below which backup-url may lie. Without any, it may be any
	// bucket and no directory.
	AllowedURLs []string
	// InitialRecipients, unless empty, become the setting backup-recipients if that has never been set.
	InitialRecipients string
	// RestoreFrom, unless empty, is the location of the backups that a new cluster starts from.
	RestoreFrom       string
	RestoreAllowEmpty bool
	// AllowExposedKeys lets a restore, a snapshot or a forced cluster give users keys that they may never have had.
	AllowExposedKeys bool
	// RestoreIdentityFile has the age identities of encrypted backups.
	RestoreIdentityFile string
	// RestoreBackup, unless empty, is the ID of the backup to restore.
	RestoreBackup string
	// RestoreRevision is 0 for the newest.
	RestoreRevision int64
	// RestoreIgnoreNewest names the newest backup file, if RestoreBackup or RestoreRevision is meant to discard it.
	RestoreIgnoreNewest string
	// RestoreBump is what a restore adds to the revision. If it is nil, the cluster bumps by the age of the data.
	RestoreBump *uint64
	// Founders describe the members among which a restore divides the data.
	Founders FounderFlags
}

// The node checks the URLs at every start. An error from here would quote a password in one.
func (c *Config) backupOptions() []option {
	return []option{
		protective(listOption("backup-allowed-urls", "buckets and directories in which the setting backup-url may lie (default: any bucket, no directory)",
			&c.Backups.AllowedURLs, anyList)),
		protective(textOption("initial-backup-recipients", "age public keys that become the setting backup-recipients, if that has never been set",
			&c.Backups.InitialRecipients, anyValue)),
		textOption("restore-from", "start a new cluster from the newest backup at this s3:// URL or directory; ignored on restarts and joins",
			&c.Backups.RestoreFrom, checkNotBlank),
		boolOption("allow-exposed-keys", "with --restore-from or --force-new-cluster, and in snapshots, accept that users might read keys that they never had access to",
			&c.Backups.AllowExposedKeys),
		boolOption("restore-allow-empty", "start an empty cluster if --restore-from has no backup", &c.Backups.RestoreAllowEmpty),
		pathOption("restore-identity-file", "age identity file that decrypts the backup", &c.Backups.RestoreIdentityFile),
		textOption("restore-backup", "ID of the backup to restore, if several clusters have written to the location",
			&c.Backups.RestoreBackup, checkNotBlank),
		integerOption("restore-revision", "revision to restore; 0 for the newest", &c.Backups.RestoreRevision, 0, maxRestoreRevision),
		textOption("restore-ignore-newest", "name of the newest backup file, to confirm that --restore-backup or --restore-revision discards a later cluster's data",
			&c.Backups.RestoreIgnoreNewest, checkNotBlank),
		repeatable(listOption("restore-member-label", MemberLabelUsage, &c.Backups.Founders.Labels, anyList)),
		repeatable(listOption("restore-member-disk", MemberDiskUsage, &c.Backups.Founders.Disks, anyList)),
		{
			name: "restore-bump-revision", usage: "added to the restored revision, so that watchers list again; auto never repeats a revision, and 0 keeps the history",
			kind: numberOrText, highest: maxRestoreRevision,
			get: func() string {
				if c.Backups.RestoreBump == nil {
					return "auto"
				}
				return strconv.FormatUint(*c.Backups.RestoreBump, 10)
			},
			set: func(text string) error {
				if text == "auto" {
					c.Backups.RestoreBump = nil
					return nil
				}
				n, ok := parseInteger(text)
				if !ok || n < 0 || n > maxRestoreRevision {
					return fmt.Errorf("must be auto, or a whole number from 0 to %d", int64(maxRestoreRevision))
				}
				c.Backups.RestoreBump = new(uint64(n))
				return nil
			},
		},
	}
}

const maxRestoreRevision = 1 << 62
