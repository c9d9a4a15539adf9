package compactor

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/hawser-kv/hawser/mvcc"
)

// TestScenarios drives a compactor step by step (testdata).
//
//	new [forgotten=R] [backlog=N]   events that are left of the compaction of R;
//	                       a step removes 10
//	frontier R             every range is complete up to R
//	write N                what the next compaction has to remove, in events
//	request R              the keyspace is compacted at R
//	again N                N events came by a snapshot
//	wait NAME R            NAME waits for what the compaction of R removes
//	step | steps           one, or until there is nothing to do right away
//	disk good | short | failed     what the store answers from now on
//	pause took=D left=D [hurry]    the rest after a step that took D, when the
//	                       compaction should be done in D
//	state | stop
//
// Printed is what is asked of the store and who is told, in order.
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		p := &play{t: t}
		datadriven.RunTest(t, path, p.run)
	})
}

// play is one scenario, and the store that its compactor works on.
type play struct {
	t    *testing.T
	c    *tested
	out  strings.Builder
	disk error

	frontier, forgotten, target int64
	written, backlog            int64
	hurry                       bool
}

func (p *play) note(format string, args ...any) { fmt.Fprintf(&p.out, format+"\n", args...) }

func (p *play) Forgotten() int64 { return p.forgotten }

func (p *play) SetForgotten(revision int64) error {
	if p.disk != nil {
		return p.disk
	}
	if p.frontier < revision {
		p.t.Errorf("revisions below %d are forgotten, and ranges are complete up to %d only", revision, p.frontier)
	}
	p.note("forget below %d", revision)
	p.forgotten = revision
	return nil
}

// As in mvcc's: another forgotten revision begins anew.
func (p *play) CompactStep(maxEvents int) (bool, error) {
	if p.disk != nil {
		return false, p.disk
	}
	if p.target != p.forgotten {
		p.target = p.forgotten
		p.backlog, p.written = p.backlog+p.written, 0
	}
	n := min(int64(maxEvents), p.backlog)
	p.backlog -= n
	p.note("remove %d events below %d", n, p.target)
	return p.backlog == 0, nil
}

func (p *play) Backlog() int64 { return p.backlog }

func (p *play) run(t *testing.T, d *datadriven.TestData) string {
	p.t = t
	p.out.Reset()
	number := func(i int) (n int64) {
		if _, err := fmt.Sscan(d.CmdArgs[i].Key, &n); err != nil {
			t.Fatalf("%s: %v", d.Pos, err)
		}
		return n
	}
	switch d.Cmd {
	case "new":
		*p = play{t: t}
		d.MaybeScanArgs(t, "forgotten", &p.forgotten)
		d.MaybeScanArgs(t, "backlog", &p.backlog)
		p.target = p.forgotten
		p.c = newUniform(p, func() int64 { return p.frontier }, Config{BatchLimit: 10, Hurry: func() bool { return p.hurry }})
	case "frontier":
		p.frontier = number(0)
		p.c.Kick()
	case "write":
		p.written += number(0)
	case "request":
		p.c.Request(number(0))
	case "again":
		p.backlog += number(0)
		p.c.cfg.Store.(*uniformStore).again()
		p.c.Kick()
	case "wait":
		name, revision := d.CmdArgs[0].Key, number(1)
		p.c.Await(mvcc.UniformThresholds(revision), func(err error) {
			if err == nil {
				p.note("%s is told: removed", name)
			} else {
				p.note("%s is told: %v", name, err)
			}
		})
	case "step", "steps":
		for {
			more, err := p.c.Step()
			if err != nil {
				p.note("error: %v", err)
			}
			if d.Cmd == "step" && more {
				p.note("more to do")
			}
			if d.Cmd == "step" || !more {
				break
			}
		}
	case "disk":
		p.disk = map[string]error{
			"good": nil, "short": fmt.Errorf("write: %w", syscall.ENOSPC), "failed": errors.New("input/output error"),
		}[d.CmdArgs[0].Key]
	case "pause":
		duration := func(key string) time.Duration {
			var s string
			d.ScanArgs(t, key, &s)
			v, err := time.ParseDuration(s)
			if err != nil {
				t.Fatalf("%s: %v", d.Pos, err)
			}
			return v
		}
		p.hurry = d.HasArg("hurry")
		p.note("%v", p.c.pause(duration("took"), duration("left")))
	case "state":
		p.note("wanted %d, forgotten %d, removed %d, waiting %v, awaited %v", p.c.Wanted(), p.forgotten, p.c.Removed(), p.c.Waiting(), p.c.Awaited())
	case "stop":
		p.c.Stop()
	default:
		t.Fatalf("%s: unknown command %s", d.Pos, d.Cmd)
	}
	if p.out.Len() == 0 {
		return "nothing\n"
	}
	return p.out.String()
}
