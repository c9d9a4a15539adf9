package main

import (
	"fmt"
	"io"

	"github.com/hawser-kv/hawser/backup"
)

const stageBarWidth = 30

// stageMeter shows the stages of a restore. On a terminal it redraws one line per stage. Elsewhere
// it prints a line for each quarter.
type stageMeter struct {
	progressBar
	stage   backup.Stage
	percent int
}

func newStageMeter(out io.Writer) *stageMeter { return &stageMeter{progressBar: newProgressBar(out)} }

func (m *stageMeter) update(stage backup.Stage, fraction float64) {
	if stage != m.stage {
		m.end(true)
		m.stage, m.percent = stage, 0
	}
	m.advance(int(100 * fraction))
}

func (m *stageMeter) advance(percent int) {
	if !m.terminal {
		percent = percent / 25 * 25
	}
	if percent > m.percent {
		m.percent = percent
		m.draw(fmt.Sprintf("%-9s ", m.stage), stageBarWidth, float64(percent), "")
	}
}

// end finishes the line of the current stage.
func (m *stageMeter) end(complete bool) {
	if complete && m.stage != "" {
		m.advance(100)
	}
	m.keep()
}
