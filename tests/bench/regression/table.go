package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

type build int

const (
	previous build = iota
	current
)

// samples are a figure's values in the rounds of one build.
type samples []float64

func (s samples) median() float64 { return harness.Median(s, func(v float64) float64 { return v }) }

func (s samples) String() string {
	if len(s) == 1 {
		return fmt.Sprintf("%.1f", s[0])
	}
	return fmt.Sprintf("%.1f (%.1f to %.1f)", s.median(), slices.Min(s), slices.Max(s))
}

type comparison struct {
	figure
	rounds [current + 1]samples
}

// verdict is a tie unless every round of one build beats every round of the other.
func (c comparison) verdict() string {
	before, now := c.rounds[previous], c.rounds[current]
	rose := slices.Min(now) > slices.Max(before)
	fell := slices.Max(now) < slices.Min(before)
	switch {
	case len(now) == 1:
		return "one round"
	case !rose && !fell:
		return "tie"
	case rose == (c.better == higher):
		return "better"
	}
	return "WORSE"
}

// table returns the medians and their spreads in Markdown.
func table(all []comparison) string {
	var b strings.Builder
	b.WriteString("| Figure | Previous release | This build | Ratio | Verdict |\n|---|--:|--:|--:|---|\n")
	for _, c := range all {
		before, now := c.rounds[previous], c.rounds[current]
		fmt.Fprintf(&b, "| %s | %v | %v | %.2f | %s |\n", c.label, before, now, now.median()/before.median(), c.verdict())
	}
	return b.String()
}
