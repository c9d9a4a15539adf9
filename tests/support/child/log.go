package child

import (
	"bytes"
	"sync"
)

// Log collects the output of a process in memory. It may be read while the process writes.
type Log struct {
	// OnLine, unless nil, is called with each complete line. It must not use the Log.
	OnLine func(line []byte)

	mu   sync.Mutex
	text []byte
	// reported is the length of the text that OnLine has seen.
	reported int
}

func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text = append(l.text, p...)
	for l.OnLine != nil {
		line, _, complete := bytes.Cut(l.text[l.reported:], []byte("\n"))
		if !complete {
			break
		}
		l.reported += len(line) + 1
		l.OnLine(line)
	}
	return len(p), nil
}

func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.text)
}

// Tail returns at most the last n bytes.
func (l *Log) Tail(n int) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.text[max(0, len(l.text)-n):])
}
