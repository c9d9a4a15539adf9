package audit

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"gopkg.in/natefinch/lumberjack.v2"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// disk is a file with limited space, whose writes can stall.
type disk struct {
	mu      sync.Mutex
	content bytes.Buffer
	space   int
	// stalled, if not nil, blocks writes until it is closed.
	stalled chan struct{}
}

func (d *disk) open() (io.WriteCloser, error) { return d, nil }
func (d *disk) Close() error                  { return nil }

func (d *disk) Write(p []byte) (int, error) {
	if d.stalled != nil {
		<-d.stalled
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	n := min(len(p), d.space-d.content.Len())
	d.content.Write(p[:n])
	if n < len(p) {
		return n, syscall.ENOSPC
	}
	return n, nil
}

func (d *disk) grow() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.space = 1 << 30
}

func parse(t *testing.T, content []byte) (records []record) {
	t.Helper()
	for line := range bytes.Lines(content) {
		var r record
		if err := json.Unmarshal(line, &r); err != nil {
			t.Fatalf("%v: %.200s", err, line)
		}
		records = append(records, r)
	}
	return records
}

func mustOpen(t *testing.T, open func() (io.WriteCloser, error), logger *zap.Logger) *journal {
	t.Helper()
	j, err := openJournal(open, "1", logger)
	if err != nil {
		t.Fatal(err)
	}
	return j
}

// addNumbered adds records of about 30 KB, with revisions from first to last.
func addNumbered(j *journal, first, last int64) {
	for n := first; n <= last; n++ {
		j.add(&record{Event: eventCall, Revision: n, Call: strings.Repeat("x", 30_000)})
	}
}

// elapse advances the clock of a synctest bubble.
func elapse(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func TestAFullOrStalledDiskLeavesACountedGap(t *testing.T) {
	for _, fault := range []string{"full", "stalled"} {
		t.Run(fault, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				d := &disk{space: 1000} // ends inside a line
				if fault == "stalled" {
					d.stalled = make(chan struct{})
				}
				j := mustOpen(t, d.open, zap.NewNop())
				const total = 600
				addNumbered(j, 1, total)
				elapse(time.Minute)
				dropped := j.dropped.Load()
				if j.blocked() != time.Minute || dropped == 0 || (total-dropped)*30_000 > 2*bufferBytes {
					t.Errorf("blocked for %v, %d records dropped", j.blocked(), dropped)
				}
				if d.grow(); d.stalled != nil {
					close(d.stalled)
				}
				elapse(time.Second)
				if j.blocked() != 0 {
					t.Errorf("still blocked, for %v", j.blocked())
				}
				addNumbered(j, total+1, total+1)
				j.close()

				records := parse(t, d.content.Bytes())
				next := int64(1)
				for _, r := range records[1 : len(records)-1] {
					if r.Event == eventGap && r.Since != "" && r.Until != "" {
						next += int64(r.Dropped)
					} else if next++; r.Revision != next-1 {
						t.Fatalf("%s record %d, want %d", r.Event, r.Revision, next-1)
					}
				}
				if next != total+2 || records[0].Event != eventStart || records[len(records)-1].Event != eventStop || j.written.Load() != uint64(len(records)) {
					t.Errorf("%d records, %d counted, up to %d", len(records), j.written.Load(), next-1)
				}
			})
		})
	}
}

func TestStartAndStopDoNotWaitForTheDisk(t *testing.T) {
	for name, open := range map[string]func(release chan struct{}) (io.WriteCloser, error){
		"open stalls":    func(release chan struct{}) (io.WriteCloser, error) { <-release; return &disk{}, nil },
		"open is full":   func(chan struct{}) (io.WriteCloser, error) { return nil, syscall.ENOSPC },
		"write stalls":   func(release chan struct{}) (io.WriteCloser, error) { return &disk{stalled: release}, nil },
		"write has none": func(chan struct{}) (io.WriteCloser, error) { return &disk{}, nil },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				release, began := make(chan struct{}), time.Now()
				defer close(release)
				core, logs := observer.New(zap.WarnLevel)
				j := mustOpen(t, func() (io.WriteCloser, error) { return open(release) }, zap.New(core))
				addNumbered(j, 1, 3)
				j.close()
				j.close()
				if took := time.Since(began); took > 2*patience || logs.FilterMessage("stopping with unwritten audit records").Len() != 1 {
					t.Errorf("took %v, logged %v", took, logs.All())
				}
			})
		})
	}
}

func TestABadPathIsAnError(t *testing.T) {
	dir := t.TempDir()
	if _, err := openJournal(Destination(&lumberjack.Logger{Filename: dir}, zap.NewNop()), "1", zap.NewNop()); err == nil || !strings.Contains(err.Error(), dir) {
		t.Errorf("a directory as the log: %v", err)
	}
}

func TestRotationAndRestartsKeepLinesWhole(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "audit.log")
	const torn = `{"event":"ca`
	if err := os.WriteFile(path, []byte(torn), 0o600); err != nil {
		t.Fatal(err)
	}
	j := mustOpen(t, Destination(&lumberjack.Logger{Filename: path, MaxSize: 1}, zap.NewNop()), zap.NewNop())
	addNumbered(j, 1, 50)
	j.close()
	select {
	case <-j.done:
	case <-time.After(time.Minute):
		t.Fatal("the log is not written")
	}

	files, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil || len(files) != 2 {
		t.Fatalf("files %v, error %v", files, err)
	}
	records := 0
	for _, name := range files {
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		records += len(parse(t, bytes.TrimPrefix(content, []byte(torn+"\n"))))
	}
	if records != 52 {
		t.Errorf("%d records, want 50 between start and stop", records)
	}
}

func TestDeletedOrRenamedFileIsCreatedAgain(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	file, err := Destination(&lumberjack.Logger{Filename: path}, zap.NewNop())()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for line, before := range []func() error{
		func() error { return nil },
		func() error { return os.Remove(path) },
		func() error { return errors.Join(os.Rename(path, path+".1"), os.WriteFile(path, nil, 0o600)) },
	} {
		if err := before(); err != nil {
			t.Fatal(err)
		}
		_, err := fmt.Fprintln(file, line)
		if content, _ := os.ReadFile(path); err != nil || string(content) != fmt.Sprintln(line) {
			t.Errorf("after line %d the file has %q: %v", line, content, err)
		}
	}
}
