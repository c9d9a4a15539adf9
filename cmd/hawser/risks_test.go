package main

import (
	"bytes"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/risk"
)

func TestRisksAreListedAndAskedAbout(t *testing.T) {
	const lost, exposed = "\n  - 5 keys are lost (--discard accepts this)", "\n  - anybody reads them (--allow-anonymous accepts this)"
	for _, c := range []struct {
		name, answers, output string
		args                  []string
		code, questions       int
	}{
		{name: "a script", code: exitNeedsConsent, output: lost},
		{name: "a script with one flag", args: []string{"--discard"}, code: exitNeedsConsent, output: exposed},
		{name: "a script with both", args: []string{"--discard", "--allow-anonymous"}},
		{name: "yes to both", answers: "y\nYes\n", questions: 2, output: exposed},
		{name: "no to the second", answers: "y\n\n", questions: 2, code: exitNeedsConsent, output: "nothing was changed"},
		{name: "a flag that says no", answers: "y\n", args: []string{"--discard=false"}, code: exitNeedsConsent, output: lost},
	} {
		t.Run(c.name, func(t *testing.T) {
			var stderr bytes.Buffer
			a := &app{stdin: iotest.OneByteReader(strings.NewReader(c.answers)), interactive: c.answers != "", stderr: &stderr}
			cmd := &cobra.Command{SilenceErrors: true, SilenceUsage: true}
			discard, anonymous := cmd.Flags().Bool("discard", false, ""), cmd.Flags().Bool("allow-anonymous", false, "")
			done := false
			cmd.RunE = func(*cobra.Command, []string) error {
				for _, r := range []risk.Risk{risk.New(risk.Discard, *discard, "5 keys are lost"), risk.New(risk.AllowAnonymous, *anonymous, "anybody reads them")} {
					if err := risk.Check(r); err != nil {
						return (&admin{}).explain(status.Convert(err).Err())
					}
				}
				done = true
				return nil
			}
			a.askAboutRisks(cmd)
			cmd.SetArgs(append([]string{}, c.args...))
			code := a.report(cmd.ExecuteContext(t.Context()))
			if text := stderr.String(); code != c.code || done != (code == 0) || strings.Count(text, "[y/N]") != c.questions || !strings.Contains(text, c.output) {
				t.Errorf("exit code %d, done: %t, output:\n%s", code, done, text)
			}
		})
	}
}
