package main

import (
	"fmt"
	"io"
	"strings"
	"unicode/utf8"
)

// progressBar draws a bar: over the previous one on a terminal, and on a new line elsewhere.
type progressBar struct {
	out      io.Writer
	terminal bool
	// drawn is the width of the terminal's current line, or 0.
	drawn int
}

func newProgressBar(out io.Writer) progressBar {
	return progressBar{out: out, terminal: isTerminal(out)}
}

// draw shows a bar of width columns and its percentage between two texts.
func (b *progressBar) draw(before string, width int, percent float64, after string) {
	line := fmt.Sprintf("%s[%-*s] %3.0f%%%s", before, width, strings.Repeat("=", int(float64(width)*percent/100)), percent, after)
	if !b.terminal {
		fmt.Fprintln(b.out, line)
		return
	}
	fmt.Fprintf(b.out, "\r%-*s", b.drawn, line)
	b.drawn = utf8.RuneCountInString(line)
}

// keep leaves the bar on the terminal and starts a new line.
func (b *progressBar) keep() {
	if b.drawn > 0 {
		fmt.Fprintln(b.out)
		b.drawn = 0
	}
}

// warn prints a warning below the bar.
func (b *progressBar) warn(text string) {
	b.keep()
	warn(b.out, text)
}

// erase removes the bar from the terminal.
func (b *progressBar) erase() {
	if b.drawn > 0 {
		fmt.Fprintf(b.out, "\r%*s\r", b.drawn, "")
		b.drawn = 0
	}
}
