package schedule

import (
	"strings"
	"testing"
)

func TestNodeWritesOnlyWhereItsFlagsAllow(t *testing.T) {
	listed := ScheduleAccess{Allowed: []string{"/mnt/backups/", "s3://bucket/a"}}
	for url, want := range map[string]struct{ byDefault, ifListed bool }{
		"":                              {true, true},
		"s3://bucket/a":                 {true, true},
		"s3://bucket/a/b/":              {true, true},
		"s3://bucket/ab":                {true, false},
		"s3://bucket":                   {true, false},
		"s3://bucket/a/../b":            {},
		"s3://user:secret@bucket/a":     {},
		"s3://bucket/a?endpoint=secret": {},
		"https://secret.invalid/a":      {},
		"/mnt/backups":                  {false, true},
		"/mnt/backups/x":                {false, true},
		"/mnt/backups2":                 {},
		"/mnt/backups/../secret":        {},
		"/mnt/backups/\x1b[2J":          {},
		"backups":                       {},
		"/mnt/backups/" + longName:      {},
	} {
		for i, err := range []error{ScheduleAccess{}.Check(url, ""), listed.Check(url, "")} {
			if allowed := []bool{want.byDefault, want.ifListed}[i]; allowed != (err == nil) || err != nil && strings.Contains(err.Error(), "secret") {
				t.Errorf("%.40q, with a list %t: %v", url, i == 1, err)
			}
		}
	}
	if err := listed.Check("", "age1secret"); err == nil || strings.Contains(err.Error(), "age1secret") {
		t.Errorf("a malformed recipient: %v", err)
	}
}

var longName = strings.Repeat("x", 1024)
