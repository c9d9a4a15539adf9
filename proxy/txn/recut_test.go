package txn

import (
	"errors"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
)

func TestRecutMustCoverTheSameAccesses(t *testing.T) {
	// writes is a range that is written as a whole.
	writes := func(start, end string) Participant {
		p := Participant{Start: []byte(start)}
		if end != "" {
			p.End = []byte(end)
		}
		p.Spans = []mvcc.Access{{Start: p.Start, End: p.End, Write: true}}
		return p
	}
	reads, merged := writes("f", "m"), writes("c", "m")
	reads.Spans[0].Write, merged.Start = false, []byte("a")
	parts := []Participant{writes("a", "c"), writes("c", "m")}
	for name, c := range map[string]struct {
		newer []Participant
		want  error
	}{
		"the same":                     {parts[1:], nil},
		"a split":                      {[]Participant{writes("c", "f"), writes("f", "m")}, nil},
		"a hole":                       {[]Participant{writes("c", "f"), writes("g", "m")}, errMisfit},
		"more keys":                    {[]Participant{writes("c", "m"), writes("m", "")}, errMisfit},
		"a read in place of a write":   {[]Participant{writes("c", "f"), reads}, errMisfit},
		"out of order":                 {[]Participant{writes("f", "m"), writes("c", "f")}, errMisfit},
		"nothing":                      {nil, errMisfit},
		"a merge with a latched range": {[]Participant{merged}, errMisfit},
	} {
		if err := CheckRecut(parts, 1, c.newer); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
