package main

import (
	"time"

	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/internal/clock"
)

// durationVar defines a duration flag. Unlike pflag's own, it also takes days.
func durationVar(flags *pflag.FlagSet, p *time.Duration, name string, value time.Duration, usage string) {
	*p = value
	flags.Var(flagValue[time.Duration]{p, "duration", clock.ParseDuration, func(d time.Duration) string {
		if d == 0 {
			return "0" // The help shows no default then.
		}
		return d.String()
	}}, name, usage)
}
