package main

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const backupSettingsHelp = `
  backup-url=URL|off              where the cluster writes its backups: s3://bucket/prefix or a directory
  backup-interval=DURATION        time between two backups
  backup-full-interval=DURATION   age at which a new full backup begins
  backup-retention=DURATION|off   how far back a restore stays possible; for example 30d
  backup-hold=DURATION|off        how long compacted history is kept for backups and standbys
  backup-recipients=KEY,...|none  age public keys to encrypt backups to`

const dayMs = uint64(24 * time.Hour / time.Millisecond)

var backupSettings = []setting{
	fieldSetting("backup-url", func(s *adminpb.ClusterSettings) **string { return &s.BackupUrl }, parseBackupURL,
		func(url string) string { return printable(cmp.Or(url, "off")) }),
	fieldSetting("backup-interval", func(s *adminpb.ClusterSettings) **uint64 { return &s.BackupIntervalMs }, parseInterval, daysText),
	fieldSetting("backup-full-interval", func(s *adminpb.ClusterSettings) **uint64 { return &s.BackupFullIntervalMs }, parseInterval, daysText),
	fieldSetting("backup-retention", func(s *adminpb.ClusterSettings) **uint64 { return &s.BackupRetentionMs }, parseDelay, daysText),
	fieldSetting("backup-hold", func(s *adminpb.ClusterSettings) **uint64 { return &s.BackupHoldMs }, parseDelay, daysText),
	fieldSetting("backup-recipients", func(s *adminpb.ClusterSettings) **string { return &s.BackupRecipients }, parseRecipients,
		func(keys string) string { return printable(cmp.Or(keys, "none")) }),
}

// unquotedError rejects a value that is not printed, because it may hold a password or a private key.
type unquotedError struct{ error }

func parseBackupURL(text string) (*string, error) {
	if text == "off" {
		return new(""), nil
	} else if err := placementpb.CheckBackupURL(text); err != nil {
		return nil, unquotedError{err}
	}
	return &text, nil
}

func parseRecipients(text string) (*string, error) {
	if text == "none" {
		return new(""), nil
	}
	text = strings.Join(strings.FieldsFunc(text, func(c rune) bool { return c == ',' || unicode.IsSpace(c) }), ",")
	if text == "" || (&placementpb.Settings{BackupRecipients: &text}).BackupPolicy().Check() != nil {
		return nil, unquotedError{errors.New("must be none, or age public keys (age1...) separated by commas")}
	}
	return &text, nil
}

// parseInterval is parseDelay for what cannot be off.
func parseInterval(text string) (*uint64, error) {
	ms, err := parseDelay(text)
	if err != nil || *ms == 0 {
		return nil, errors.New("must be a duration above zero such as 90s, 30m or 1d")
	}
	return ms, nil
}

// daysText is delayText that prints several whole days as days.
func daysText(ms uint64) string {
	if ms > dayMs && ms%dayMs == 0 {
		return fmt.Sprintf("%dd", ms/dayMs)
	}
	return delayText(ms)
}

// checkBackupDurations checks the durations of the backup policy among some settings.
func checkBackupDurations(s *adminpb.ClusterSettings) error {
	return (&placementpb.Settings{
		BackupIntervalMs: s.BackupIntervalMs, BackupFullIntervalMs: s.BackupFullIntervalMs,
		BackupRetentionMs: s.BackupRetentionMs, BackupHoldMs: s.BackupHoldMs,
	}).BackupPolicy().Check()
}

// backupStatusJSON is a part of `cluster status`. The last success is null until a backup has finished. The age then
// counts from the first attempt.
func backupStatusJSON(b *adminpb.BackupStatus) object {
	return fields(b, "url").
		with("age_seconds", float64(b.GetAgeMs())/1000).
		with("last_success", unixMsText(b.GetSuccessUnixMs())).
		and(b, "revision", "file", "error", "node_id")
}

func backupStatusText(b *adminpb.BackupStatus) string {
	if b == nil {
		return "off"
	}
	text := "none yet"
	if b.SuccessUnixMs != 0 {
		text = fmt.Sprintf("%v ago at revision %d", time.Duration(b.AgeMs/1000)*time.Second, b.Revision)
	}
	if b.Error != "" {
		text += ", failing"
	}
	return text + ", to " + printable(b.Url)
}
