package online

import (
	"github.com/hawser-kv/hawser/internal/rewrite"
)

// The types of the plan that PrefixOptions.Review gets.
type (
	Plan       = rewrite.Plan
	PlanStep   = rewrite.Step
	PlanAction = rewrite.Action
	PlanTally  = rewrite.Tally
)
