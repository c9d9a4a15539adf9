package clock

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file reads times as people copy them from logs and from date(1), or type them.

// ErrTimestampSyntax means that a text has none of the layouts.
var ErrTimestampSyntax = errors.New("not a time")

// TimestampLayout is RFC 3339 with only as much of a fraction as there is.
const TimestampLayout = time.RFC3339Nano

// layouts have ZONE where any of zones may stand. Go accepts a fraction after the seconds of each.
var layouts = []struct {
	text      string
	precision time.Duration
}{
	{"2006-01-02T15:04:05ZONE", time.Second}, // RFC 3339, and the logs of Hawser and etcd
	{"2006-01-02 15:04:05ZONE", time.Second}, // date --rfc-3339, and the log of etcd 3.4
	{"2006-01-02T15:04ZONE", time.Minute},
	{"2006-01-02 15:04ZONE", time.Minute},
	{time.DateOnly, day},
	{time.TimeOnly, time.Second},
	{"15:04", time.Minute},
	{"Mon Jan _2 15:04:05ZONE 2006", time.Second}, // date, in the C locale and in the English ones
	{"Mon Jan _2 03:04:05 PMZONE 2006", time.Second},
	{"Mon _2 Jan 15:04:05ZONE 2006", time.Second},
	{"Mon _2 Jan 2006 03:04:05 PMZONE", time.Second},
	{"Mon, _2 Jan 2006 15:04:05ZONE", time.Second}, // date -R, and kubectl describe
}

const abbreviation = " MST"

var zones = []string{"", "Z07:00", "Z0700", "Z07", " Z07:00", " Z0700", " Z07", abbreviation}

// Timestamp is what a text says.
type Timestamp struct {
	time.Time
	// Precision is the unit of the text's last field, and a millisecond for any fraction.
	Precision time.Duration
	// Local means that the text has this meaning only in the local zone. Yesterday marks a time of day that is not today's.
	Local, Yesterday bool
}

// ParseTimestamp reads a time. The location of now is the local zone. A time of day is the most recent one.
func ParseTimestamp(text string, now time.Time) (Timestamp, error) {
	text = strings.TrimSpace(text)
	for _, l := range layouts {
		for _, zone := range zones {
			if zone != "" && !strings.Contains(l.text, "ZONE") {
				break
			}
			// A clock's reading is parsed as UTC, because the local zone may skip or repeat it.
			in := now.Location()
			if zone == "" {
				in = time.UTC
			}
			at, err := time.ParseInLocation(strings.Replace(l.text, "ZONE", zone, 1), text, in)
			if err != nil {
				continue
			}
			t := Timestamp{Time: at, Precision: l.precision}
			if strings.ContainsAny(text[strings.Index(text, ":")+1:], ".,") {
				t.Precision = time.Millisecond
			}
			switch zone {
			case "":
				err = t.placeInZone(now, !strings.Contains(l.text, "2006"))
			case abbreviation:
				err = t.checkAbbreviation(now.Location())
			}
			return t, err
		}
	}
	return Timestamp{}, ErrTimestampSyntax
}

// checkAbbreviation rejects one that is neither UTC's nor the local zone's. Go gives those the offset 0.
func (t *Timestamp) checkAbbreviation(local *time.Location) error {
	name, _ := t.Zone()
	if name == "UTC" || name == "GMT" {
		return nil
	}
	if t.Local = t.Location() == local; !t.Local {
		return fmt.Errorf("%s is not the local time zone, and may stand for several; write its offset instead, such as +01:00", name)
	}
	return nil
}

// placeInZone turns the reading of a clock, given as UTC, into the time at which the local clock showed it.
func (t *Timestamp) placeInZone(now time.Time, lacksDate bool) error {
	reading := t.Time
	if t.Local = true; lacksDate {
		reading = reading.AddDate(now.Year(), int(now.Month())-1, now.Day()-1)
		_, offset := now.Zone()
		first := append(shownAt(reading, now.Location()), reading.Add(-time.Duration(offset)*time.Second))[0]
		if t.Yesterday = first.After(now); t.Yesterday {
			reading = reading.Add(-day)
		}
	}
	switch times := shownAt(reading, now.Location()); len(times) {
	case 0:
		return fmt.Errorf("the local clock skips %s when it is set forward; give another time, or add an offset", reading.Format(time.DateTime))
	case 1:
		t.Time = times[0]
		return nil
	default:
		return fmt.Errorf("the local clock shows %s twice when it is set back; write %s or %s", reading.Format(time.DateTime), times[0].Format(TimestampLayout), times[1].Format(TimestampLayout))
	}
}

// shownAt returns the times at which the clock of a zone has a reading, in order.
func shownAt(reading time.Time, zone *time.Location) (times []time.Time) {
	for _, near := range []time.Duration{-day, day} {
		_, offset := reading.Add(near).In(zone).Zone()
		at := reading.Add(-time.Duration(offset) * time.Second).In(zone)
		if _, actual := at.Zone(); actual == offset {
			times = append(times, at)
		}
	}
	return slices.CompactFunc(times, time.Time.Equal)
}

// Echo says how a local time was understood.
func (t Timestamp) Echo() string {
	echo := t.Format(TimestampLayout) + " in the local zone"
	if t.Yesterday {
		echo = "yesterday, " + echo
	}
	return echo
}
