package s3

import (
	"context"
	"errors"
	"io"
	"net/http"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/s3"
	"github.com/hawser-kv/hawser/tests/support/s3server"
)

func TestOnlyWithARealServer(t *testing.T) {
	runAll(t, s3server.Start(t), map[string]func(place){"lock-expiry": lockLastsAsLongAsItsHolder, "memory": largeFileNeedsLittleMemory, "silence": silentConnectionIsReplaced})
}

func lockLastsAsLongAsItsHolder(p place) {
	ctx, crash := context.WithCancel(p.Context())
	defer crash()
	must(archive.Location{Store: must(new(s3.Opener).Open(ctx, p.url))(p)}.Lock())(p)
	// lockWithin reports whether a second writer gets the lock.
	lockWithin := func(limit time.Duration) bool {
		for ticks, end := time.Tick(time.Second), time.Now().Add(limit); time.Now().Before(end); <-ticks {
			if d, err := p.location().Lock(); !errors.Is(err, archive.ErrBusy) {
				check(p, must(d, err)(p).Close())
				return true
			}
		}
		return false
	}
	if lockWithin(35 * time.Second) {
		p.Fatal("an idle writer lost its lock")
	}
	if crash(); !lockWithin(3 * time.Minute) {
		p.Error("the lock of a crashed writer does not expire")
	}
}

func silentConnectionIsReplaced(p place) {
	var stalled atomic.Bool
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if !r.URL.Query().Has("partNumber") || stalled.Swap(true) {
			next.ServeHTTP(w, r)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		select {
		case <-r.Context().Done():
		case <-time.After(3 * time.Minute):
			p.Error("the client waits for ever")
		}
	})
	must(write(p.lock(), nil, 2, 9))(p)
	p.wantVersions(10)
}

func largeFileNeedsLittleMemory(p place) {
	const megabytes = 200
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	w, before := must(p.lock().NewWriter())(p), heap()
	defer w.Discard()
	check(p, fill(w, 2, megabytes))
	grown := heap() - before
	if p.Logf("the heap grew by %d MiB", grown>>20); grown > 40<<20 {
		p.Error("the upload is held in memory")
	}
	must(commit(w, nil, 2))(p)
	p.wantVersions(megabytes + 1)
}
