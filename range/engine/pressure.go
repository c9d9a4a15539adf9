package engine

import (
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/load"
)

// MaxPressure is the pressure at which the engine should get no more writes from clients.
const MaxPressure = load.MaxPressure

const (
	// pressedSublevels is the depth of level 0 at which pressure begins, two above the depth at
	// which pacing stops. Each further SSTable at that key adds one.
	pressedSublevels = maxCalmSublevels + 2
	// failingPeriod follows a failed flush or LSM compaction. Level 0 causes no pressure then:
	// a corrupt SSTable would otherwise stop the writes to all ranges.
	failingPeriod = time.Minute
	// pressurePause is that of YieldToPressure.
	pressurePause = 20 * time.Millisecond
)

// Pressure says how far flushes and LSM compactions are behind, from 0 to MaxPressure. Writers
// should halve their rate with each step. It is 0 unless Tend runs. Safe for concurrent use.
func (e *Engine) Pressure() int { return int(e.pressure.Load()) }

// YieldToPressure pauses briefly if the engine is under pressure. Whoever ingests tables calls it
// between steps, or clients would be throttled in its place.
func (e *Engine) YieldToPressure() {
	if e.Pressure() > 0 {
		e.pace.sleep(pressurePause)
	}
}

// pressureOf reaches MaxPressure before Pebble stalls all writers, which would stall Raft too.
func pressureOf(depth, memTables int) int {
	p := depth - pressedSublevels + 1
	switch spare := maxMemTables - memTables; {
	case spare <= 1:
		p = MaxPressure
	case spare <= 3:
		p = max(p, MaxPressure>>(spare-1))
	}
	return min(max(p, 0), MaxPressure)
}
