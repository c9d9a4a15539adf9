package main

import (
	"time"

	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/internal/clock"
)

// durationVar defines a duration flag. Unlike pflag's own, it also takes days.
func durationVar(flags *pflag.FlagSet, p *time.Duration, name string, value time.Duration, usage string) {
	*p = value
	flags.Var((*durationValue)(p), name, usage)
}

type durationValue time.Duration

func (d *durationValue) Set(text string) error {
	parsed, err := clock.ParseDuration(text)
	*d = durationValue(parsed)
	return err
}

func (d *durationValue) String() string {
	if *d == 0 {
		return "0" // The help shows no default then.
	}
	return time.Duration(*d).String()
}

func (*durationValue) Type() string { return "duration" }
