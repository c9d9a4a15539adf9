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

// backupSettingsJSON is a part of settingsJSON. An empty text and a zero duration stand for off.
type backupSettingsJSON struct {
	BackupURL            string `json:"backup_url"`
	BackupIntervalMs     uint64 `json:"backup_interval_ms"`
	BackupFullIntervalMs uint64 `json:"backup_full_interval_ms"`
	BackupRetentionMs    uint64 `json:"backup_retention_ms"`
	BackupHoldMs         uint64 `json:"backup_hold_ms"`
	BackupRecipients     string `json:"backup_recipients"`
}

func backupSettingsOf(s *adminpb.ClusterSettings) backupSettingsJSON {
	return backupSettingsJSON{
		s.GetBackupUrl(), s.GetBackupIntervalMs(), s.GetBackupFullIntervalMs(), s.GetBackupRetentionMs(), s.GetBackupHoldMs(), s.GetBackupRecipients(),
	}
}

var backupSettings = []setting{
	{
		"backup-url",
		func(text string, s *adminpb.ClusterSettings) error {
			if s.BackupUrl = new(""); text == "off" {
				return nil
			}
			s.BackupUrl = &text
			return unquoted(placementpb.CheckBackupURL(text))
		},
		func(s settingsJSON) string { return printable(cmp.Or(s.BackupURL, "off")) },
	},
	backupDuration("backup-interval", false,
		func(s *adminpb.ClusterSettings) **uint64 { return &s.BackupIntervalMs }, func(s settingsJSON) uint64 { return s.BackupIntervalMs }),
	backupDuration("backup-full-interval", false,
		func(s *adminpb.ClusterSettings) **uint64 { return &s.BackupFullIntervalMs }, func(s settingsJSON) uint64 { return s.BackupFullIntervalMs }),
	backupDuration("backup-retention", true,
		func(s *adminpb.ClusterSettings) **uint64 { return &s.BackupRetentionMs }, func(s settingsJSON) uint64 { return s.BackupRetentionMs }),
	backupDuration("backup-hold", true,
		func(s *adminpb.ClusterSettings) **uint64 { return &s.BackupHoldMs }, func(s settingsJSON) uint64 { return s.BackupHoldMs }),
	{
		"backup-recipients",
		func(text string, s *adminpb.ClusterSettings) error {
			if s.BackupRecipients = new(""); text == "none" {
				return nil
			}
			text = strings.Join(strings.FieldsFunc(text, func(c rune) bool { return c == ',' || unicode.IsSpace(c) }), ",")
			s.BackupRecipients = &text
			if text == "" || (&placementpb.Settings{BackupRecipients: &text}).BackupPolicy().Check() != nil {
				return unquoted(errors.New("must be none, or age public keys (age1...) separated by commas"))
			}
			return nil
		},
		func(s settingsJSON) string { return printable(cmp.Or(s.BackupRecipients, "none")) },
	},
}

// unquotedError rejects a value that is not printed, because it may hold a password or a private key.
type unquotedError struct{ error }

func unquoted(err error) error {
	if err == nil {
		return nil
	}
	return unquotedError{err}
}

// backupDuration is a duration of the backup policy. Several whole days are printed as days.
func backupDuration(name string, canBeOff bool, field func(*adminpb.ClusterSettings) **uint64, value func(settingsJSON) uint64) setting {
	parse := func(text string, s *adminpb.ClusterSettings) (err error) {
		if *field(s), err = parseDelay(text); !canBeOff && (err != nil || text == "off") {
			return errors.New("must be a duration above zero such as 90s, 30m or 1d")
		} else if err != nil {
			return err
		}
		return (&placementpb.Settings{
			BackupIntervalMs: s.BackupIntervalMs, BackupFullIntervalMs: s.BackupFullIntervalMs,
			BackupRetentionMs: s.BackupRetentionMs, BackupHoldMs: s.BackupHoldMs,
		}).BackupPolicy().Check()
	}
	return setting{name, parse, func(s settingsJSON) string {
		if ms := value(s); ms > dayMs && ms%dayMs == 0 {
			return fmt.Sprintf("%dd", ms/dayMs)
		}
		return delayText(value(s))
	}}
}

// backupStatusJSON is a part of `cluster status`.
type backupStatusJSON struct {
	URL        string  `json:"url"`
	AgeSeconds float64 `json:"age_seconds"`
	// LastSuccess is null until a backup has finished. The age then counts from the first attempt.
	LastSuccess *string `json:"last_success"`
	Revision    int64   `json:"revision"`
	File        string  `json:"file"`
	Error       string  `json:"error"`
	NodeID      uint64  `json:"node_id"`
}

// backupStatusOf returns nil if backups are off.
func backupStatusOf(b *adminpb.BackupStatus) *backupStatusJSON {
	if b == nil {
		return nil
	}
	j := &backupStatusJSON{URL: b.Url, AgeSeconds: float64(b.AgeMs) / 1000, Revision: b.Revision, File: b.File, Error: b.Error, NodeID: b.NodeId}
	if b.SuccessUnixMs != 0 {
		j.LastSuccess = new(timeText(time.UnixMilli(b.SuccessUnixMs)))
	}
	return j
}

func (b backupStatusJSON) text() string {
	text := "none yet"
	if b.LastSuccess != nil {
		text = fmt.Sprintf("%v ago at revision %d", time.Duration(b.AgeSeconds)*time.Second, b.Revision)
	}
	if b.Error != "" {
		text += ", failing"
	}
	return text + ", to " + printable(b.URL)
}
