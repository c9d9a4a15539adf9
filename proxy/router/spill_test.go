package router

import (
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
)

// loadPacer only says whether the node is overloaded.
type loadPacer struct {
	mvcc.Pacer
	overloaded bool
}

func (p loadPacer) Overloaded() bool { return p.overloaded }
func (loadPacer) Pause()             {}

// A response spills after it has outgrown its memory, or has waited for it in vain.
func TestOverloadShedsTheSameListsOnBothWaysToDisk(t *testing.T) {
	for name, c := range map[string]struct {
		page, overloaded, host, spills bool
	}{
		"list":                    {spills: true},
		"list in overload":        {overloaded: true},
		"page in overload":        {page: true, overloaded: true, spills: true},
		"host's list in overload": {overloaded: true, host: true, spills: true},
	} {
		responses := NewResponses(0)
		responses.CreateFile = new(onlyFile).create
		newShare := func() *Share {
			s := responses.NewShare()
			s.translator = storedRows{}
			s.mayExceed = true
			s.page = c.page
			s.pacer = loadPacer{overloaded: c.overloaded}
			s.client.Host = c.host
			return s
		}
		large := newShare()
		if err := large.outgrow(); large.spills != c.spills {
			t.Errorf("%s: spills for its size: %t (%v)", name, large.spills, err)
		}
		late := newShare()
		if retries := late.settle(); late.spills != c.spills || retries != c.spills {
			t.Errorf("%s: spills after a wait: %t; gets another try: %t", name, late.spills, retries)
		}
	}
}
