package store

import (
	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/internal/timing/beat"
)

// The types of Config.Pacer and Config.Grid, which other components share.
type (
	Pacer     = batching.Pacer
	PacedLoop = batching.Loop
	Grid      = beat.Grid
	Beat      = beat.Beat
)
