package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// datedRig has a server that reports the marks which a test sets.
type datedRig struct {
	*undoRig
	marks atomic.Pointer[clock.Marks]
}

func newDatedRig(t *testing.T) *datedRig {
	r := new(datedRig)
	r.marks.Store(new(clock.Marks))
	r.undoRig = newUndoRig(t, testcluster.Options{TuneServer: func(c *proxy.Config) {
		c.Cluster = markedCluster{c.Cluster, r}
	}})
	return r
}

// markedCluster dates revisions by the marks of a rig.
type markedCluster struct {
	proxy.Cluster
	rig *datedRig
}

func (c markedCluster) RevisionTimes(context.Context, int64) ([]byte, error) {
	return c.rig.marks.Load().Encode(), nil
}

var noon = time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)

// mark says that a revision was the newest some time after noon.
func (r *datedRig) mark(afterNoon time.Duration, revision int64) {
	r.marks.Store(new(append(slices.Clone(*r.marks.Load()), clock.Mark{UnixMs: noon.Add(afterNoon).UnixMilli(), Revision: revision})))
}

// newBusyRig has revisions 3 to 5 in the second after 12:00:10, and revision 6 in that after 12:00:20.
func newBusyRig(t *testing.T) *datedRig {
	r := newDatedRig(t)
	r.mark(0, 1)
	r.mark(time.Second, r.put("/a/good", "1"))
	r.mark(10*time.Second, 2)
	r.put("/a/early", "1")
	r.put("/b/other", "1")
	r.mark(11*time.Second, r.del("/a/good"))
	r.mark(20*time.Second, 5)
	r.mark(21*time.Second, r.put("/c/late", "1"))
	r.mark(time.Minute, 6)
	return r
}

func TestUndoGuessesNoTime(t *testing.T) {
	const within, listed = "2026-01-31T12:00:10.5Z", `\n  revision 3  put  "/a/early"\n  revision 5  delete  "/a/good"\nNothing was changed. `
	r := newBusyRig(t)
	before := r.values("/")
	for _, consent := range []string{"--yes", "--dry-run"} {
		r.expect(exitNotFound, listed+".*--to r2 takes these changes back too, and --to r5 keeps", "undo", "--prefix", "/a/", "--to", within, consent)
		r.expect(exitNotFound, listed+".*--until r5 takes these changes back too, and --until r2 keeps", "undo", "--prefix", "/a/", "--to", "r1", "--until", within, consent)
	}
	// A mark is from the millisecond before its date.
	r.expect(exitNotFound, listed, "undo", "--prefix", "/a/", "--to", "2026-01-31T12:00:10Z", "--yes")
	r.expect(exitNotFound, listed, "undo", "--prefix", "/a/", "--to", "2026-01-31T12:00:09.9995Z", "--yes")
	r.expect(0, "^Undoing.* after revision 2 ", "undo", "--prefix", "/a/", "--to", "2026-01-31T12:00:09.999Z", "--dry-run")
	r.expect(0, "^Undoing.* after revision 5 ", "undo", "--prefix", "/a/", "--to", "2026-01-31T12:00:11Z", "--dry-run")
	r.wantValues("/", before)
	r.expect(0, `^Undoing.*delete  "/c/late".*To undo this: [^\n]*\n$`, "undo", "--prefix", "/c/", "--to", within, "--yes")

	r.mark(2*time.Minute, r.fill("/many/", 50, ""))
	r.expect(exitNotFound, `"/many/00019"\n  and 30 more, up to revision 8\n`, "undo", "--prefix", "/many/", "--to", "2026-01-31T12:01:30Z", "--yes")
	r.check(r.client.Compact(t.Context(), 5))
	r.expect(exitNotFound, "cannot be checked, because revisions 3 to 4 are compacted.*--to r5 keeps", "undo", "--prefix", "/a/", "--to", within, "--yes")
}

func TestUndoOfARevisionByItsTime(t *testing.T) {
	r := newBusyRig(t)
	shown := *r.changes("history", "/a/early")[0].Time
	r.expect(exitNotFound, `several revisions.*revision 3  put.*revision 5  delete`, "undo", "--prefix", "/a/", "--revision", shown, "--yes")
	r.expect(exitNotFound, `revision 2  put.*revision 5  delete`, "undo", "/a/good", "--revision", "2026-01-31 12:00 UTC", "--yes")
	r.expect(exitNotFound, "no change to undo", "undo", "--prefix", "/a/", "--revision", "2026-01-31T12:00:15Z", "--yes")
	// The next revision of the key follows that time at once.
	r.mark(time.Minute+time.Second, r.put("/c/late", "2"))
	r.mark(time.Minute+2*time.Second, r.put("/c/late", "3"))
	r.mark(2*time.Minute, 8)
	for _, c := range r.changes("history", "/c/late") {
		if report := r.undo("/c/late", "--revision", *c.Time, "--dry-run"); report.UntilRevision != c.Revision || report.ToRevision != c.Revision-1 {
			t.Errorf("the time of revision %d gives %+v", c.Revision, report)
		}
	}
	r.undo("/a/early", "--revision", shown)
	r.wantValues("/a/", map[string]string{})
}

func TestListingsOmitNothingThatMayBeInside(t *testing.T) {
	const within = "2026-01-31T12:00:10.5Z"
	r := newBusyRig(t)
	r.expect(0, `\n3 .*\n5 .*\n--until: revisions 3 to 5 are included, but may be from after 2026-01-31T12:00:10.500Z.\n$`, "changes", "/a/", "--since", "r2", "--until", within)
	r.expect(0, `\n3 .*\n5 .*\n--since: revisions 3 to 5 are included, but may be from before`, "changes", "/a/", "--since", within)
	r.expect(0, `\n5 .*\n2 .*\n--until: revision 5 is included`, "history", "/a/good", "--until", within)
	r.expect(0, `\n6 [^\n]*\n$`, "changes", "/c/", "--since", within)
}

func TestBareNumberIsNotSilentlyARevision(t *testing.T) {
	r := newBusyRig(t)
	r.expect(0, `--since: taken as revision 2 \(2026-01-31T12:00:01.000Z\), 59s ago. For minutes, write 2m`, "changes", "/", "--since", 2)
	r.expect(0, "--to: taken as revision 2 ", "undo", "/a/good", "--to", 2, "--dry-run")
	r.mark(2*time.Hour, 6)
	r.expect(exitUsage, "1h59m59s ago. Nothing was changed; write 2m for minutes, or r2", "undo", "/a/good", "--to", 2, "--yes")
	r.expect(0, "--to: taken as revision 3 ", "undo", "/a/good", "--to", 3, "--dry-run")
	r.expect(0, "--until: taken as revision 2 ", "history", "/a/good", "--until", 2)
	r.marks.Store(&clock.Marks{{UnixMs: noon.UnixMilli(), Revision: 6}})
	r.expect(exitUsage, "time is unknown", "undo", "/a/good", "--to", 2, "--yes")
	for _, flags := range [][]any{{"--to", "r2"}, {"--revision", 2}} {
		if out := r.expect(0, "", append([]any{"undo", "/a/good", "--dry-run"}, flags...)...); strings.Contains(out, "taken as") {
			t.Errorf("%v: %s", flags, out)
		}
	}
}

func TestLocalTimesAreEchoed(t *testing.T) {
	r, at := newBusyRig(t), noon.Add(15*time.Second).Local()
	echo := "taken as " + strings.ReplaceAll(at.Format(time.RFC3339), "+", `\+`) + " in the local zone"
	r.expect(0, `ION[^\n]*\n6 [^\n]*\n--since: `+echo, "changes", "/", "--since", at.Format(time.DateTime))
	r.expect(exitUsage, "XYZ is not the local time zone", "changes", "/", "--since", "Sat Jan 31 12:00:15 XYZ 2026")
	dir := t.TempDir()
	r.expect(0, "", "backup", "create", dir)
	r.expect(exitNotFound, "--time: "+echo, "backup", "restore", dir, "--prefix", "/", "--time", at.Format(time.DateTime))
	if code, _, stderr := execute(t, "", "backup", "restore", dir, "--time", "14:05"); code != exitUsage || !strings.Contains(stderr, "same on every member") {
		t.Errorf("code %d: %s", code, stderr)
	}
}

// The times lie on the marks, and around their milliseconds.
func TestMarksBoundTheWritesAroundEveryTime(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.awaitTimes()
	type write struct {
		sent, acknowledged time.Time
		revision           int64
	}
	var all sync.WaitGroup
	writers := make([][]write, 4)
	for i := range writers {
		all.Go(func() {
			for began := time.Now(); time.Since(began) < 2500*time.Millisecond; {
				sent := time.Now()
				if put, err := r.client.Put(t.Context(), fmt.Sprint("k", i), ""); err == nil {
					writers[i] = append(writers[i], write{sent, time.Now(), put.Header.Revision})
				}
			}
		})
	}
	all.Wait()
	writes, dates := slices.Concat(writers...), map[time.Time]bool{}
	source, _ := r.meteredSource(past.Prefix("k"))
	for _, w := range writes {
		date := source.DateOf(w.revision)
		if dates[date.By] = true; date.After.After(w.acknowledged) || date.By.Before(w.sent) {
			t.Fatalf("%+v is dated from %v to %v", w, date.After, date.By)
		}
	}
	if len(dates) < 2 {
		t.Fatalf("%d writes have %d dates", len(writes), len(dates))
	}
	for date := range dates {
		for offset := -2 * time.Millisecond; offset <= 2*time.Millisecond; offset += 100 * time.Microsecond {
			var m past.Moment
			at := date.Add(offset)
			r.check(nil, m.Set(at.Format(time.RFC3339Nano)))
			got, err := source.Resolve(t.Context(), m)
			r.check(got, err)
			for _, w := range writes {
				if w.acknowledged.Before(at) && w.revision > got.Latest || w.sent.After(at) && w.revision <= got.Revision {
					t.Fatalf("%+v contradicts %+v", got, w)
				}
			}
		}
	}
}
