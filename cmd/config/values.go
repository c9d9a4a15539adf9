package config

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/clock"
)

// An option is one flag of one Config: how its text becomes a field, and back. set checks
// the value on its own; what depends on other fields is in Validate.
type option struct {
	name  string
	usage string
	set   func(text string) error
	get   func() string
	// fallback is the text of the default, if that is not zero. It is for a field that isZero.
	fallback string
	isZero   func() bool
	kind     kind
	// path is the field of an option that names a file or directory, and otherwise nil.
	path *string
	// substitute returns what to use, with a warning, for a value that etcd starts with and set
	// rejects. If it is nil or returns "", the value is an error.
	substitute func(text string) string
	// lowest and highest bound a number or a duration.
	lowest, highest int64
	// required: an empty value is an error. Otherwise it means the default.
	required bool
	// protective: ignoring it would leave the server less protected.
	protective bool
	// switchable: 0 switches it off.
	switchable bool
	// repeatable: a second flag adds to the list of the first.
	repeatable bool
}

// byDefault gives the option a default.
func (o option) byDefault(value any) option {
	o.fallback = fmt.Sprint(value)
	return o
}

func required(o option) option {
	o.required = true
	return o
}

func protective(o option) option {
	o.protective = true
	return o
}

func substituting(o option, substitute func(text string) string) option {
	o.substitute = substitute
	return o
}

// corrected is a number that etcd accepts out of range too. correct returns what to use for such a value.
func corrected(o option, correct func(int64) int64) option {
	return substituting(o, func(text string) string {
		if v, ok := parseInteger(text); ok {
			return strconv.FormatInt(correct(v), 10)
		}
		return ""
	})
}

// clamped is a number or a duration that etcd does not bound. A value out of range becomes the
// nearest bound; zero becomes the default.
func clamped(o option) option {
	return substituting(o, func(text string) string {
		v, ok := parseInteger(text)
		format := func(v int64) string { return strconv.FormatInt(v, 10) }
		if o.kind == duration {
			d, err := clock.ParseDuration(text)
			v, ok, format = int64(d), err == nil, func(v int64) string { return time.Duration(v).String() }
		}
		switch {
		case !ok, v < 0 && o.kind == number:
			return ""
		case v < 0 && o.switchable:
			return "0s"
		case v <= 0:
			return o.fallback
		}
		return format(min(max(v, o.lowest), o.highest))
	})
}

// kind is the type of an option's value.
type kind int

const (
	anyText kind = iota
	boolean
	number
	duration
	// numberOrText is text that a config file may write as a number.
	numberOrText
	filePath
	textList
	urlList
)

// String is the name that --help shows.
func (k kind) String() string {
	return [...]string{"string", "bool", "int", "duration", "string", "path", "list", "urls"}[k]
}

var errEmpty = errors.New("must not be empty")

// parseInteger reads a decimal number, or another Go integer literal as etcd does. A uint64
// beyond int64 saturates.
func parseInteger(text string) (int64, bool) {
	v, err := strconv.ParseInt(text, 10, 64)
	if errors.Is(err, strconv.ErrSyntax) {
		v, err = strconv.ParseInt(text, 0, 64)
	}
	if errors.Is(err, strconv.ErrRange) {
		_, err = strconv.ParseUint(text, 0, 64)
	}
	return v, err == nil
}

type integer interface {
	~int | ~int64 | ~uint32
}

// fieldOption is an option whose field changes only if parse accepts the text.
func fieldOption[T any](name, usage string, k kind, field *T, format func(T) string, parse func(text string) (T, error)) option {
	return option{
		name: name, usage: usage, kind: k,
		get:    func() string { return format(*field) },
		isZero: func() bool { return format(*field) == format(*new(T)) },
		set: func(text string) error {
			v, err := parse(text)
			if err == nil {
				*field = v
			}
			return err
		},
	}
}

func textOption(name, usage string, field *string, check func(string) error) option {
	return fieldOption(name, usage, anyText, field, strings.Clone, func(text string) (string, error) { return text, check(text) })
}

func boolOption(name, usage string, field *bool) option {
	return fieldOption(name, usage, boolean, field, strconv.FormatBool, parseBool)
}

func parseBool(text string) (bool, error) {
	v, err := strconv.ParseBool(text)
	if err != nil {
		return false, errors.New("must be true or false")
	}
	return v, nil
}

// orSpecial lets an option take a word for a value outside its range. hint ends the error of any other text.
func orSpecial[T comparable](o option, field *T, value T, word, hint string) option {
	get, set := o.get, o.set
	o.get = func() string {
		if *field == value {
			return word
		}
		return get()
	}
	o.set = func(text string) error {
		if normal, err := o.kind.normal(text); err == nil && normal == word {
			*field = value
		} else if err := set(text); err != nil {
			return fmt.Errorf("%w%s", err, hint)
		}
		return nil
	}
	return o
}

// invertedOption is a bool option that is on by default: its field says that it is off.
func invertedOption(name, usage string, off *bool) option {
	return fieldOption(name, usage, boolean, off, func(off bool) string { return strconv.FormatBool(!off) }, func(text string) (bool, error) {
		on, err := parseBool(text)
		return !on, err
	})
}

func integerOption[T integer](name, usage string, field *T, lowest, highest int64) option {
	o := fieldOption(name, usage, number, field, func(v T) string { return fmt.Sprint(v) }, func(text string) (T, error) {
		v, ok := parseInteger(text)
		if !ok || v < lowest || v > highest {
			return 0, fmt.Errorf("must be a whole number from %d to %d", lowest, highest)
		}
		return T(v), nil
	})
	o.lowest, o.highest = lowest, highest
	return o
}

// automaticOption is a size that the node chooses while it is 0. Only leaving the option out does that.
func automaticOption(name, usage string, field *int64, lowest, highest int64) option {
	return orSpecial(integerOption(name, usage, field, lowest, highest), field, 0, "", "")
}

// millisecondsOption is a duration that the command line gives as a plain
// number of milliseconds, as etcd does for Raft's times.
func millisecondsOption(name, usage string, field *time.Duration, lowest, highest time.Duration) option {
	return fieldOption(name, usage, number, field, func(d time.Duration) string { return fmt.Sprint(d.Milliseconds()) }, func(text string) (time.Duration, error) {
		v, ok := parseInteger(text)
		if !ok || v < lowest.Milliseconds() || v > highest.Milliseconds() {
			return 0, fmt.Errorf("must be a whole number of milliseconds from %d to %d", lowest.Milliseconds(), highest.Milliseconds())
		}
		return time.Duration(v) * time.Millisecond, nil
	})
}

func durationOption(name, usage string, field *time.Duration, lowest, highest time.Duration) option {
	o := fieldOption(name, usage, duration, field, time.Duration.String, func(text string) (time.Duration, error) {
		v, err := clock.ParseDuration(text)
		if err != nil || v < lowest || v > highest {
			return 0, fmt.Errorf("must be a duration with a unit, such as 500ms or 10s, from %s to %s", lowest, highest)
		}
		return v, nil
	})
	o.lowest, o.highest = int64(lowest), int64(highest)
	return o
}

// switchableDurationOption is a duration that 0 switches off.
func switchableDurationOption(name, usage string, field *time.Duration, lowest, highest time.Duration) option {
	o := orSpecial(durationOption(name, usage, field, lowest, highest), field, Disabled, "0s", ", or 0 to switch it off")
	o.switchable = true
	return o
}

func urlsOption(name, usage string, field *[]url.URL, check func(url.URL) error) option {
	return fieldOption(name, usage, urlList, field, formatURLs, func(text string) ([]url.URL, error) {
		urls, err := parseURLs(text)
		for _, u := range urls {
			if err := check(u); err != nil {
				return nil, err
			}
		}
		return urls, err
	})
}

func listOption(name, usage string, field *[]string, check func([]string) error) option {
	return fieldOption(name, usage, textList, field, func(list []string) string { return strings.Join(list, ",") }, func(text string) (list []string, _ error) {
		for _, s := range strings.Split(text, ",") {
			if s = strings.TrimSpace(s); s != "" && !slices.Contains(list, s) {
				list = append(list, s)
			}
		}
		if len(list) == 0 {
			return nil, errors.New("must have an entry")
		}
		return list, check(list)
	})
}

func anyList([]string) error { return nil }

func oneOf(values ...string) func(string) error {
	return func(s string) error {
		if !slices.Contains(values, s) {
			return fmt.Errorf("must be one of %s", strings.Join(values, ", "))
		}
		return nil
	}
}
