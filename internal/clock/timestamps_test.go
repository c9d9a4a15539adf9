package clock

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func inBerlin(t *testing.T, text string) time.Time {
	zone, err := time.LoadLocation("Europe/Berlin")
	at, parseErr := time.Parse(time.RFC3339, text)
	if err != nil || parseErr != nil {
		t.Fatal(err, parseErr)
	}
	return at.In(zone)
}

func TestTimestampsParse(t *testing.T) {
	now := inBerlin(t, "2026-02-01T00:10:00+01:00")
	for _, c := range []struct {
		text, utc string
		precision time.Duration
		local     bool
	}{
		{"2026-01-31T08:30:05Z", "01-31 08:30:05", time.Second, false},
		{"2026-01-31T08:30:05.123Z", "01-31 08:30:05.123", time.Millisecond, false},
		{"2026-01-31T08:30:05.123+0200", "01-31 06:30:05.123", time.Millisecond, false},
		{"2026-01-31T08:30:05.123456-0800", "01-31 16:30:05.123456", time.Millisecond, false},
		{"2026-01-31T08:30:05+05:30", "01-31 03:00:05", time.Second, false},
		{"2026-01-31T08:30:05,000000001+00:00", "01-31 08:30:05.000000001", time.Millisecond, false},
		{"2026-01-31T08:30+02:00", "01-31 06:30:00", time.Minute, false},
		{"2026-01-31 08:30:05+02:00\n", "01-31 06:30:05", time.Second, false},
		{"2026-01-31 08:30:05.123456789+02:00", "01-31 06:30:05.123456789", time.Millisecond, false},
		{"2026-01-31 08:30:05 +0200", "01-31 06:30:05", time.Second, false},
		{"2026-01-31 08:30 UTC", "01-31 08:30:00", time.Minute, false},
		{"2026-01-31 08:30:05.123456", "01-31 07:30:05.123456", time.Millisecond, true},
		{"2025-07-31T08:30", "07-31 06:30:00", time.Minute, true},
		{"2026-01-31", "01-30 23:00:00", day, true},
		{"0:05", "01-31 23:05:00", time.Minute, true},
		{"00:10:00", "01-31 23:10:00", time.Second, true},
		{"23:55:30", "01-31 22:55:30", time.Second, true},
		{"Mon Jan  5 08:30:05 UTC 2026", "01-05 08:30:05", time.Second, false},
		{"Mon Jan 5 08:30:05 GMT 2026", "01-05 08:30:05", time.Second, false},
		{"Mon Jan  5 08:30:05 +04 2026", "01-05 04:30:05", time.Second, false},
		{"Mon Jan  5 08:30:05 PM CET 2026", "01-05 19:30:05", time.Second, true},
		{"Mon 05 Jan 2026 08:30:05 AM CET", "01-05 07:30:05", time.Second, true},
		{"Sun 26 Oct 02:30:00 CEST 2025", "10-26 00:30:00", time.Second, true},
		{"Sun 26 Oct 02:30:00 CET 2025", "10-26 01:30:00", time.Second, true},
		{"Mon, 05 Jan 2026 08:30:05 +0200", "01-05 06:30:05", time.Second, false},
	} {
		got, err := ParseTimestamp(c.text, now)
		if err != nil || got.UTC().Format("01-02 15:04:05.999999999") != c.utc || got.Precision != c.precision || got.Local != c.local {
			t.Errorf("%q is %v (%v, local: %v), %v", c.text, got.UTC(), got.Precision, got.Local, err)
		}
	}
	for text, want := range map[string]string{"23:55": "yesterday, 2026-01-31T23:55:00+01:00", "00:05": "2026-02-01T00:05:00+01:00"} {
		if got, _ := ParseTimestamp(text, now); !strings.HasPrefix(got.Echo(), want) {
			t.Errorf("%s is %s", text, got.Echo())
		}
	}
}

func TestParseGuessesNothing(t *testing.T) {
	for _, c := range []struct{ text, now, want string }{
		{"Mon Jan  5 08:30:05 PST 2026", "2026-02-01T00:00:00Z", "PST is not the local"},
		{"2026-01-05 08:30:05 IST", "2026-02-01T00:00:00Z", "IST is not the local"},
		{"2026-01-05 08:30:05 GMT+3", "2026-02-01T00:00:00Z", "is not the local"},
		{"2025-03-30 02:30", "2026-02-01T00:00:00Z", "skips 2025-03-30 02:30:00"},
		{"02:30", "2025-03-30T12:00:00+02:00", "skips"},
		{"2025-10-26 02:30", "2026-02-01T00:00:00Z", "2025-10-26T02:30:00+02:00 or 2025-10-26T02:30:00+01:00"},
		{"02:30", "2025-10-26T02:10:00+01:00", "twice"},
		{"02:30", "2025-10-27T01:00:00+01:00", "twice"},
		{"2026-02-30", "2026-03-05T00:00:00Z", "not a time"},
		{"24:00", "2026-02-01T00:00:00Z", "not a time"},
		{"10", "2026-02-01T00:00:00Z", "not a time"},
		{"", "2026-02-01T00:00:00Z", "not a time"},
	} {
		if got, err := ParseTimestamp(c.text, inBerlin(t, c.now)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q is %v, %v", c.text, got, err)
		}
	}
	if got, err := ParseTimestamp("Mon Jan  5 08:30:05 PST 2026", time.Now().UTC()); err == nil {
		t.Errorf("in UTC, PST is %v", got)
	}
}
