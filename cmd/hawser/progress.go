package main

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/hawser-kv/hawser/backup"
)

const progressBarWidth = 30

// progressBar shows the stages of a restore. On a terminal it redraws one line per stage. Elsewhere
// it prints a line for each quarter.
type progressBar struct {
	out      io.Writer
	terminal bool
	stage    backup.Stage
	percent  int
}

func newProgressBar(out io.Writer) *progressBar {
	p := &progressBar{out: out}
	if file, ok := out.(*os.File); ok {
		info, err := file.Stat()
		p.terminal = err == nil && info.Mode()&os.ModeCharDevice != 0
	}
	return p
}

func (p *progressBar) update(stage backup.Stage, fraction float64) {
	if stage != p.stage {
		p.end(true)
		p.stage, p.percent = stage, 0
	}
	p.draw(int(100 * fraction))
}

func (p *progressBar) draw(percent int) {
	before, after := "\r", ""
	if !p.terminal {
		percent, before, after = percent/25*25, "", "\n"
	}
	if percent <= p.percent {
		return
	}
	p.percent = percent
	fmt.Fprintf(p.out, "%s%-9s [%-*s] %3d%%%s", before, p.stage, progressBarWidth, strings.Repeat("=", progressBarWidth*percent/100), percent, after)
}

// end finishes the line of the current stage.
func (p *progressBar) end(complete bool) {
	if p.stage == "" {
		return
	}
	if complete {
		p.draw(100)
	}
	if p.terminal && p.percent > 0 {
		fmt.Fprintln(p.out)
	}
}
