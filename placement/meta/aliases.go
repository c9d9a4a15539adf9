package meta

import (
	"github.com/hawser-kv/hawser/internal/timing/revtime"
)

// The types of State.Times.
type (
	TimeMarks = revtime.Marks
	TimeMark  = revtime.Mark
)
