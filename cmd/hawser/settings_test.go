package main

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
)

func TestSettingsAreParsedAndPrintedAlike(t *testing.T) {
	for given, want := range map[string]string{
		"replicas=auto": "auto", "replicas=3": "3", "replicas=5": "5",
		"range-max-bytes=off": "off", "range-max-bytes=16MiB": "16MiB", "range-max-bytes=1.5gib": "1536MiB", "range-max-bytes=1MB": "1000000", "range-max-bytes=65536": "64KiB",
		"merge-after=off": "off", "merge-after=1h": "1h", "merge-after=90m": "1h30m", "merge-after=1h0m5s": "1h0m5s",
		"repair-after=1500ms": "1.5s", "repair-after=10m": "10m", "repair-after=1d": "24h", "merge-after=1d12h": "36h", "planner=off": "off", "planner=on": "on",
		"backup-url=s3://bucket/a": "s3://bucket/a", "backup-url=/mnt/a": "/mnt/a", "backup-url=off": "off", "backup-interval=90s": "1m30s",
		"backup-full-interval=1d": "24h", "backup-retention=168h": "7d", "backup-retention=off": "off", "backup-hold=off": "off",
		"backup-recipients=age1a,age1b": "age1a,age1b", "backup-recipients=none": "none",
		"tenant-quota-bytes=1GiB": "1GiB", "tenant-leases=none": "none", "tenant-watchers=7": "7", "tenant-retention=90m": "1h30m",
	} {
		name, _, _ := strings.Cut(given, "=")
		s, _ := findSetting(name)
		parsed, err := parseSettings([]string{given})
		if err != nil {
			t.Fatal(err)
		}
		got := s.format(parsed)
		if again, err := parseSettings([]string{name + "=" + got}); got != want || err != nil || !proto.Equal(again, parsed) {
			t.Errorf("%s is printed as %s, want %s; parsed again: %v, %v", given, got, want, again, err)
		}
	}
}

func TestOneBadSettingRejectsAll(t *testing.T) {
	// This server has no SetSettings, so a request would end with another code.
	addr := listenAdmin(t, newFakeAdmin())
	for _, bad := range []string{
		"replicas", "=1", "replica=3", "replicas=0", "replicas=-1", "replicas=4294967299", "replicas=", "planner=true", "planner=on",
		"range-max-bytes=0", "range-max-bytes=-1MiB", "range-max-bytes=16M", "range-max-bytes=1e9", "range-max-bytes=99999999999TiB",
		"merge-after=0", "merge-after=5", "merge-after=-1h", "repair-after=1us", "repair-after=0d", "\x1b[2J=1",
		"backup-url=", "backup-url=relative", "backup-url=s3://key:secret@bucket", "backup-url=/a/../b", "backup-interval=off", "backup-retention=0d",
		"backup-recipients=", "backup-recipients=AGE-SECRET-KEY-1secret",
	} {
		if code, _, stderr := execute(t, "", "cluster", "set", "--endpoints", addr, "planner=off", bad); code != exitUsage || strings.Contains(stderr, "\x1b") || strings.Contains(stderr, "secret") {
			t.Errorf("%q: code %d, %q", bad, code, stderr)
		}
	}
}
