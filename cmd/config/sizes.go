package config

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
)

var (
	byteSizePattern = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?) ?([a-z]*)$`)
	byteSizeUnits   = map[string]float64{
		"": 1, "b": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12, "kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40,
	}
)

// ParseByteSize reads a size such as 64MiB, 1.5GB or 1048576.
func ParseByteSize(text string) (int64, error) {
	const largestExact = 1 << 53
	if m := byteSizePattern.FindStringSubmatch(strings.ToLower(text)); m != nil {
		number, err := strconv.ParseFloat(m[1], 64)
		if size := math.Round(number * byteSizeUnits[m[2]]); err == nil && size >= 1 && size <= largestExact {
			return int64(size), nil
		}
	}
	return 0, errors.New("must be a size from 1 byte to 8192TiB, such as 64MiB, 1.5GB or 1048576")
}

// inBytes lets an option that takes a number of bytes also take a size with a unit.
func inBytes(o option) option {
	number := func(text string) string {
		// Without a unit, 1.5 is a mistake.
		if size, err := ParseByteSize(text); err == nil && strings.ContainsAny(text, "bB") {
			return strconv.FormatInt(size, 10)
		}
		return text
	}
	set, substitute := o.set, o.substitute
	o.set = func(text string) error {
		if err := set(number(text)); err != nil {
			return fmt.Errorf("%w, or such a size with a unit, like 64MiB or 1.5GB", err)
		}
		return nil
	}
	if substitute != nil {
		o.substitute = func(text string) string { return substitute(number(text)) }
	}
	return o
}
