package clock

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"time"
)

// This file parses the durations that users write in flags, files and settings.

const day = 24 * time.Hour

var withDays = regexp.MustCompile(`^([0-9]+)d([0-9].*)?$`)

// ParseDuration is time.ParseDuration, except that the text may begin with whole days, as in 30d or 1d12h.
func ParseDuration(text string) (time.Duration, error) {
	m := withDays.FindStringSubmatch(text)
	if m == nil {
		return time.ParseDuration(text)
	}
	days, daysErr := strconv.ParseInt(m[1], 10, 64)
	rest, restErr := time.ParseDuration("0s" + m[2])
	if daysErr != nil || restErr != nil || days > int64((math.MaxInt64-rest)/day) {
		return 0, fmt.Errorf("invalid duration %q", text)
	}
	return time.Duration(days)*day + rest, nil
}
