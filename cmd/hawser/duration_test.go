package main

import (
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func TestEveryDurationFlagTakesDays(t *testing.T) {
	found := 0
	for commands := []*cobra.Command{new(app).rootCommand()}; len(commands) > 0; commands = append(commands[1:], commands[0].Commands()...) {
		commands[0].LocalFlags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() != "duration" {
				return
			}
			found++
			// A server's flags keep their text, which package config parses later.
			if err := f.Value.Set("2d"); err != nil || f.Value.String() != "48h0m0s" && f.Value.String() != "2d" {
				t.Errorf("%s --%s=2d is %v, %v: define it with durationVar", commands[0].CommandPath(), f.Name, f.Value, err)
			}
		})
	}
	if found == 0 {
		t.Error("no command has a duration flag")
	}
}
