package main

import (
	"math"
	"regexp"
	"strconv"
	"time"
)

const day = 24 * time.Hour

var daysPattern = regexp.MustCompile(`^([1-9][0-9]{0,5})d$`)

// parseDays parses a number of whole days, such as 30d.
func parseDays(text string) (days uint64, ok bool) {
	m := daysPattern.FindStringSubmatch(text)
	if m == nil {
		return 0, false
	}
	days, _ = strconv.ParseUint(m[1], 10, 64) // It has at most six digits.
	return days, true
}

// longDuration is the value of a duration flag that also takes whole days.
type longDuration time.Duration

func (d *longDuration) Set(text string) error {
	if days, ok := parseDays(text); ok && days <= uint64(math.MaxInt64/day) {
		*d = longDuration(time.Duration(days) * day)
		return nil
	}
	parsed, err := time.ParseDuration(text)
	*d = longDuration(parsed)
	return err
}

func (d *longDuration) String() string {
	if *d == 0 {
		return "0" // The help shows no default then.
	}
	return time.Duration(*d).String()
}

func (*longDuration) Type() string { return "duration" }
