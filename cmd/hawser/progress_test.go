package main

import (
	"strings"
	"testing"
)

func TestStageMeterKeepsOneLinePerStage(t *testing.T) {
	const (
		half = "load      [===============               ]  50%"
		full = "load      [==============================] 100%"
		next = "index     [===                           ]  10%"
	)
	for terminal, want := range map[bool]string{
		true:  "\r" + half + "\r" + full + "\n\r" + next + "\n",
		false: half + "\n" + full + "\n",
	} {
		var out strings.Builder
		m := &stageMeter{progressBar: progressBar{out: &out, terminal: terminal}}
		m.update("load", 0.5)
		m.update("load", 0.5)
		m.update("index", 0.1)
		m.end(false)
		if out.String() != want {
			t.Errorf("terminal=%v: %q, want %q", terminal, out.String(), want)
		}
	}
}
