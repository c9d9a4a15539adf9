package main

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// maxCellRunes bounds a failure in the table. Some name every range.
const maxCellRunes = 120

// String is the line that is printed when a hunt ends.
func (r result) String() string {
	text := fmt.Sprintf("%s: survived %v of CPU time. %s", r.name, r.cpu.Round(time.Second), r.change)
	if r.err != nil {
		text = fmt.Sprintf("%s: not judged: %v", r.name, r.err)
	} else if r.catch != nil && r.test != nil {
		text = fmt.Sprintf("%s: caught by %s", r.name, r.test.name)
	} else if r.catch != nil {
		text = fmt.Sprintf("%s: caught after %v by seed %s: %s", r.name, r.cpu.Round(time.Second), r.catch.seed, r.catch.line)
	}
	for _, f := range r.faults {
		text += fmt.Sprintf("\n  seed %s fails without the mutant too, so the product or the harness has a fault: %s", f.seed, f.line)
	}
	return text
}

// table returns the results in Markdown.
func table(results []result) string {
	var b strings.Builder
	b.WriteString("| Rule | Mutant | CPU time to catch | Failure |\n|---|---|---|---|\n")
	var faults []string
	for _, r := range results {
		outcome, detail := "survived", ""
		if r.err != nil {
			outcome, detail = "not judged", firstLine(r.err.Error())
		} else if r.catch != nil && r.test != nil {
			outcome, detail = "unit test", r.test.name
		} else if r.catch != nil {
			outcome, detail = fmt.Sprintf("%.0f s", max(r.cpu.Seconds(), 1)), r.catch.line
		}
		if runes := []rune(detail); len(runes) > maxCellRunes {
			detail = string(runes[:maxCellRunes]) + "…"
		}
		fmt.Fprintf(&b, "| %s | `%s` | %s | %s |\n", r.rule, r.name, outcome, strings.ReplaceAll(detail, "|", `\|`))
		for _, f := range r.faults {
			faults = append(faults, f.seed)
		}
	}
	fmt.Fprintf(&b, "\nCaught %d of %d.\n", caught(results), len(results))
	if len(faults) > 0 {
		fmt.Fprintf(&b, "Seeds that fail without a mutant: %s.\n", strings.Join(faults, ", "))
	}
	return b.String()
}

func caught(results []result) (n int) {
	for _, r := range results {
		if r.catch != nil {
			n++
		}
	}
	return n
}

// verdict returns an error unless all mutants were judged, and nine in ten caught, the required ones among them.
// A seed that fails without a mutant is an error too.
func verdict(results []result) error {
	var errs []error
	for _, r := range results {
		if r.err != nil {
			errs = append(errs, fmt.Errorf("%s was not judged", r.name))
		} else if r.required && r.catch == nil {
			errs = append(errs, fmt.Errorf("%s must not survive", r.name))
		}
		for _, f := range r.faults {
			errs = append(errs, fmt.Errorf("seed %s fails without %s too", f.seed, r.name))
		}
	}
	if 10*caught(results) < 9*len(results) {
		errs = append(errs, errors.New("fewer than nine in ten mutants were caught"))
	}
	return errors.Join(errs...)
}
