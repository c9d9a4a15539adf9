package main

import (
	"bufio"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
)

// exitNeedsConsent means that a command would lose or expose more than its flags accept.
const exitNeedsConsent = 11

// askAboutRisks makes a command and all below it ask about the risks of a refusal. If the user accepts
// them, the command runs again with their flags, which is safe because a refusal has changed nothing.
func (a *app) askAboutRisks(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		a.askAboutRisks(sub)
	}
	run := cmd.RunE
	if run == nil {
		return
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		// The user decides about a flag only once, and only if the command has it.
		isSettled := func(r risk.Risk) bool {
			return cmd.Flags().Lookup(string(r.Flag)) == nil || cmd.Flags().Changed(string(r.Flag))
		}
		for {
			err := run(cmd, args)
			risks := risk.Refused(err)
			if len(risks) == 0 || !a.interactive || slices.ContainsFunc(risks, isSettled) {
				return err
			}
			if err := a.consent(cmd.Context(), err); err != nil {
				return err
			}
			for _, r := range risks {
				if err := cmd.Flags().Set(string(r.Flag), "true"); err != nil {
					return err
				}
			}
		}
	}
}

// consent returns nil if err refuses risks and the user accepts them on a terminal. A command calls it
// itself if it must go on with the very plan that it has shown.
func (a *app) consent(ctx context.Context, err error) error {
	risks := risk.Refused(err)
	if len(risks) == 0 || !a.interactive {
		return err
	}
	fmt.Fprintf(a.stderr, "This command has risks:%s\nAccept them and continue? [y/N] ", listRisks(risks))
	answered := make(chan string, 1)
	// A read of the terminal cannot be canceled, so this may last until the program ends.
	go func() {
		line, _ := bufio.NewReader(a.stdin).ReadString('\n') // The end of the input is a no.
		answered <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case answer := <-answered:
		if answer == "y" || answer == "yes" {
			return nil
		}
		return failf(exitNeedsConsent, "not confirmed; nothing was changed")
	case <-ctx.Done():
		fmt.Fprintln(a.stderr)
		return ctx.Err()
	}
}

// listRisks returns one indented item for each risk, each after a line break.
func listRisks(risks []risk.Risk) string {
	var b strings.Builder
	for _, r := range risks {
		fmt.Fprintf(&b, "\n  - %s", config.PlainText(r.String()))
	}
	return b.String()
}
