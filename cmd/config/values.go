package config

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/timing/durations"
)

// An option is one flag: how its text becomes a field, and back. set checks
// the value on its own; what depends on other fields is in Validate.
type option struct {
	name  string
	usage string
	set   func(c *Config, text string) error
	get   func(c *Config) string
	kind  kind
	// path is the field of an option that names a file or directory, and otherwise nil.
	path func(c *Config) *string
	// substitute returns what to use, with a warning, for a value that etcd starts with and set
	// rejects. If it is nil or returns "", the value is an error.
	substitute func(text string) string
	// lowest and highest bound a number or a duration.
	lowest, highest int64
	// required: an empty value is an error. Otherwise it means the default.
	required bool
	// protective: ignoring it would leave the server less protected.
	protective bool
	// optional: it has no value by default, and an empty one means none.
	optional bool
}

func optional(o option) option {
	o.optional = true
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

// clamped is a number or a duration that etcd does not bound. A value out of range becomes the
// nearest bound; zero becomes the default.
func clamped(o option) option {
	return substituting(o, func(text string) string {
		v, ok := parseInteger(text)
		format := func(v int64) string { return strconv.FormatInt(v, 10) }
		if o.kind == duration {
			d, err := durations.Parse(text)
			v, ok, format = int64(d), err == nil, func(v int64) string { return time.Duration(v).String() }
		}
		switch {
		case !ok, v < 0 && o.kind == number:
			return ""
		case v < 0 && o.set(&Config{}, "0s") == nil:
			return "0s" // it can be switched off
		case v <= 0:
			return o.defaultText()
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

func textOption(name, usage string, field func(*Config) *string, check func(string) error) option {
	return option{
		name: name, usage: usage,
		get: func(c *Config) string { return *field(c) },
		set: func(c *Config, text string) error {
			if err := check(text); err != nil {
				return err
			}
			*field(c) = text
			return nil
		},
	}
}

func boolOption(name, usage string, field func(*Config) *bool) option {
	return option{
		name: name, usage: usage, kind: boolean,
		get: func(c *Config) string { return strconv.FormatBool(*field(c)) },
		set: func(c *Config, text string) error {
			v, err := strconv.ParseBool(text)
			if err != nil {
				return errors.New("must be true or false")
			}
			*field(c) = v
			return nil
		},
	}
}

// inverted is a bool option that is on by default: its field says that it is off.
func inverted(o option) option {
	get, set := o.get, o.set
	not := func(text string) string {
		v, err := strconv.ParseBool(text)
		if err != nil {
			return text
		}
		return strconv.FormatBool(!v)
	}
	o.get = func(c *Config) string { return not(get(c)) }
	o.set = func(c *Config, text string) error { return set(c, not(text)) }
	return o
}

func integerOption[T integer](name, usage string, field func(*Config) *T, lowest, highest int64) option {
	return option{
		name: name, usage: usage, kind: number, lowest: lowest, highest: highest,
		get: func(c *Config) string { return strconv.FormatInt(int64(*field(c)), 10) },
		set: func(c *Config, text string) error {
			v, ok := parseInteger(text)
			if !ok || v < lowest || v > highest {
				return fmt.Errorf("must be a whole number from %d to %d", lowest, highest)
			}
			*field(c) = T(v)
			return nil
		},
	}
}

// millisecondsOption is a duration that the command line gives as a plain
// number of milliseconds, as etcd does for Raft's times.
func millisecondsOption(name, usage string, field func(*Config) *time.Duration, lowest, highest time.Duration) option {
	return option{
		name: name, usage: usage, kind: number,
		get: func(c *Config) string { return strconv.FormatInt(field(c).Milliseconds(), 10) },
		set: func(c *Config, text string) error {
			v, ok := parseInteger(text)
			if !ok || v < lowest.Milliseconds() || v > highest.Milliseconds() {
				return fmt.Errorf("must be a whole number of milliseconds from %d to %d", lowest.Milliseconds(), highest.Milliseconds())
			}
			*field(c) = time.Duration(v) * time.Millisecond
			return nil
		},
	}
}

func durationOption(name, usage string, field func(*Config) *time.Duration, lowest, highest time.Duration) option {
	return option{
		name: name, usage: usage, kind: duration, lowest: int64(lowest), highest: int64(highest),
		get: func(c *Config) string { return field(c).String() },
		set: func(c *Config, text string) error {
			v, err := durations.Parse(text)
			if err != nil || v < lowest || v > highest {
				return fmt.Errorf("must be a duration with a unit, such as 500ms or 10s, from %s to %s", lowest, highest)
			}
			*field(c) = v
			return nil
		},
	}
}

// switchableDurationOption is a duration that 0 switches off.
func switchableDurationOption(name, usage string, field func(*Config) *time.Duration, lowest, highest time.Duration) option {
	o := durationOption(name, usage, field, lowest, highest)
	get, set := o.get, o.set
	o.get = func(c *Config) string {
		if *field(c) == Disabled {
			return "0s"
		}
		return get(c)
	}
	o.set = func(c *Config, text string) error {
		if v, err := durations.Parse(text); err == nil && v == 0 {
			*field(c) = Disabled
			return nil
		}
		if err := set(c, text); err != nil {
			return fmt.Errorf("%w, or 0 to switch it off", err)
		}
		return nil
	}
	return o
}

func urlsOption(name, usage string, field func(*Config) *[]url.URL, check func(url.URL) error) option {
	return option{
		name: name, usage: usage, kind: urlList,
		get: func(c *Config) string { return formatURLs(*field(c)) },
		set: func(c *Config, text string) error {
			urls, err := parseURLs(text)
			if err != nil {
				return err
			}
			for _, u := range urls {
				if err := check(u); err != nil {
					return err
				}
			}
			*field(c) = urls
			return nil
		},
	}
}

func listOption(name, usage string, field func(*Config) *[]string, check func([]string) error) option {
	return option{
		name: name, usage: usage, kind: textList,
		get: func(c *Config) string { return strings.Join(*field(c), ",") },
		set: func(c *Config, text string) error {
			var list []string
			for _, s := range strings.Split(text, ",") {
				if s = strings.TrimSpace(s); s != "" && !slices.Contains(list, s) {
					list = append(list, s)
				}
			}
			if len(list) == 0 {
				return errors.New("must have an entry")
			}
			if err := check(list); err != nil {
				return err
			}
			*field(c) = list
			return nil
		},
	}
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
