package s3

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/tests/support/s3server"
)

func TestStore(t *testing.T) {
	runAll(t, s3server.Any(t), map[string]func(place){
		"many-files": manyFiles, "wrong-bucket": wrongBucket, "denied": denied, "missing-or-altered": missingOrAltered,
		"short-outages": shortOutages, "outage-in-upload": outageInUpload, "lost-answers": lostAnswers,
		"racing-writers": racingWriters, "paused-writer": pausedWriter, "taken-name": takenName, "archived": archived,
	})
}

func manyFiles(p place) {
	files := int64(120) // The imitation has short pages.
	if os.Getenv("HAWSER_WEED") != "" {
		files = 1100
	}
	d := p.lock()
	var head *archive.Head
	for revision := range files {
		head = must(write(d, head, 2+revision, 0))(p)
	}
	p.put("notes.txt", []byte("other"))
	// These belong to other locations.
	p.put("nested/000009-00000000-000000000.hbk", []byte("other"))
	place{T: p.T, raw: p.raw, prefix: strings.TrimSuffix(p.prefix, "/")}.put("2/000009-00000000-000000000.hbk", []byte("other"))
	var pages atomic.Int32
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.URL.Query().Has("continuation-token") && pages.Add(1) == 1 {
			s3server.Refuse(w, http.StatusServiceUnavailable, "SlowDown", "")
			return
		}
		next.ServeHTTP(w, r)
	})
	if p.wantVersions(int(files)); pages.Load() == 0 {
		p.Error("the listing had one page")
	}
	if found := must(d.Head())(p); found.File.Name() != head.File.Name() {
		p.Errorf("the head is %s", found.File.Name())
	}
	newer := must(write(d, nil, 5000, 0))(p)
	if removed := must(d.Prune(time.Now(), time.Now(), head.File.Lineage))(p); len(removed) != 1 || removed[0] != head.File.Backup {
		p.Errorf("removed %q", removed)
	}
	if left := must(p.location().Store.List(""))(p); len(left) != 1 || left[0].Name != newer.File.Name() || len(p.get("nested/000009-00000000-000000000.hbk")) == 0 {
		p.Errorf("left %v", left)
	}
}

// A lifecycle rule has moved an old backup to a storage class that cannot be read directly.
func archived(p place) {
	d := p.lock()
	old := must(write(d, nil, 2, 0))(p).File
	must(write(d, nil, 3, 0))(p)
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, old.Name()) {
			s3server.Refuse(w, http.StatusForbidden, "InvalidObjectState", "")
			return
		}
		next.ServeHTTP(w, r)
	})
	p.wantVersions(1)
	_, err := must(p.location().List())(p).Find(archive.Selector{Backup: old.Backup})
	wantError(p, err, archive.ErrDamaged, "storage class")
	if removed := must(d.Prune(time.Now(), time.Now(), ""))(p); len(removed) > 0 {
		p.Errorf("removed %q", removed)
	}
}

func wrongBucket(p place) {
	_, err := p.restore()
	wantError(p, err, archive.ErrNotCovered, p.url)
	p.url = "s3://misspelled/prefix"
	_, err = p.location().Lock()
	wantError(p, err, archive.ErrNoBucket, "s3://misspelled/prefix")
	_, err = p.restore()
	wantError(p, err, archive.ErrNoBucket, "check its name")
}

func denied(p place) {
	d := p.lock()
	head := must(write(d, nil, 2, 0))(p)
	stop := p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method != http.MethodGet && strings.HasSuffix(r.URL.Path, ".hbk") {
			s3server.Refuse(w, http.StatusForbidden, "AccessDenied", "not for "+s3server.SecretKey)
			return
		}
		next.ServeHTTP(w, r)
	})
	for _, megabytes := range []int{0, largeFile} {
		_, err := write(d, head, 3, megabytes)
		wantError(p, err, archive.ErrDenied, "cannot write "+p.url)
	}
	stop()
	check(p, d.Close())
	p.Setenv("AWS_ACCESS_KEY_ID", s3server.ReadOnlyKey)
	_, err := p.location().Lock()
	wantError(p, err, archive.ErrDenied, "cannot write "+p.url)
	p.wantVersions(1)
	p.Setenv("AWS_ACCESS_KEY_ID", "unknown-key")
	_, err = p.restore()
	wantError(p, err, archive.ErrDenied, "credentials from AWS_ACCESS_KEY_ID")
}

func missingOrAltered(p place) {
	d := p.lock()
	full := must(write(d, nil, 2, 1))(p)
	must(write(d, full, 3, 0))(p)
	name := full.File.Name()
	intact := p.get(name)
	altered := []byte(string(intact))
	altered[len(altered)/2]++
	for _, content := range [][]byte{altered, intact[:len(intact)/2], {}} {
		p.put(name, content)
		_, err := p.restore()
		wantError(p, err, archive.ErrDamaged, name)
	}
	p.remove(name)
	_, err := p.restore()
	wantError(p, err, archive.ErrDamaged, name+" is missing")
	p.put(name, intact)
	p.wantVersions(3)
}

// cutWriter drops the connection after some bytes.
type cutWriter struct {
	http.ResponseWriter
	left int
}

func (w *cutWriter) Write(b []byte) (int, error) {
	if w.left -= len(b); w.left < 0 {
		panic(http.ErrAbortHandler)
	}
	return w.ResponseWriter.Write(b)
}

func shortOutages(p place) {
	var parts, reads atomic.Int32
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.URL.Query().Has("partNumber") && parts.Add(1)%2 == 0 {
			_, _ = io.CopyN(io.Discard, r.Body, 1000)
			panic(http.ErrAbortHandler)
		} else if r.Method == http.MethodGet {
			reads.Add(1)
			w = &cutWriter{w, 3 << 20}
		}
		next.ServeHTTP(w, r)
	})
	must(write(p.lock(), nil, 2, largeFile))(p)
	reads.Store(0)
	if p.wantVersions(largeFile + 1); parts.Load() < 5 || reads.Load() < 6 {
		p.Errorf("%d uploads of parts and %d reads", parts.Load(), reads.Load())
	}
}

func outageInUpload(p place) {
	p.Setenv("AWS_MAX_ATTEMPTS", "2")
	d := p.lock()
	head := must(write(d, nil, 2, 0))(p)
	stop := p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.URL.Query().Get("partNumber") == "2" {
			p.server.SetDown(true)
			panic(http.ErrAbortHandler)
		}
		next.ServeHTTP(w, r)
	})
	_, err := write(d, head, 3, largeFile)
	wantError(p, err, archive.ErrUnavailable, "finished backups are intact")
	wantError(p, d.Close(), archive.ErrUnavailable, ".lock")
	_, err = p.restore()
	wantError(p, err, archive.ErrUnavailable, p.server.Endpoint)
	stop()
	p.server.SetDown(false)
	if p.wantVersions(1); p.unfinishedUploads() != 1 {
		p.Fatalf("%d unfinished uploads", p.unfinishedUploads())
	}
	if d = p.takeOver(); p.unfinishedUploads() != 0 {
		p.Error("the unfinished upload stays")
	}
	must(write(d, must(d.Head())(p), 3, 0))(p)
	p.wantVersions(2)
}

// takeOver locks the location while the server's clock is a minute ahead.
func (p place) takeOver() *archive.Dir {
	_, err := p.location().Lock()
	wantError(p, err, archive.ErrBusy, "its lock expires")
	defer p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		answer := httptest.NewRecorder()
		next.ServeHTTP(answer, r)
		maps.Copy(w.Header(), answer.Header())
		w.Header().Set("Date", time.Now().Add(time.Minute).UTC().Format(http.TimeFormat))
		w.WriteHeader(answer.Code)
		_, _ = answer.Body.WriteTo(w)
	})()
	return p.lock()
}

// lostAnswers lets the first successful write of each kind take effect, and drops its connection.
func lostAnswers(p place) {
	var lost sync.Map
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		kind := fmt.Sprint(r.Method, r.URL.Path, r.URL.Query().Has("uploadId"), r.Header.Get("If-Match") != "")
		if _, done := lost.Load(kind); done || r.Method == http.MethodGet {
			next.ServeHTTP(w, r)
			return
		}
		answer := httptest.NewRecorder()
		if next.ServeHTTP(answer, r); answer.Code < 300 {
			lost.Store(kind, true)
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(answer.Code)
		_, _ = answer.Body.WriteTo(w)
	})
	d := p.lock()
	must(write(d, must(write(d, nil, 2, 0))(p), 3, 9))(p)
	check(p, d.Close())
	p.wantVersions(11)
	p.lock()
}

func racingWriters(p place) {
	for round := range 2 { // The lock is missing at first, and then released.
		var all sync.WaitGroup
		dirs, errs := make([]*archive.Dir, 3), make([]error, 3)
		for i := range dirs {
			l := p.location()
			all.Go(func() { dirs[i], errs[i] = l.Lock() })
		}
		all.Wait()
		winners := 0
		for i, d := range dirs {
			if d != nil {
				winners++
				check(p, d.Close())
			} else if !errors.Is(errs[i], archive.ErrBusy) {
				p.Error(errs[i])
			}
		}
		if winners != 1 {
			p.Fatalf("%d writers have the lock in round %d", winners, round)
		}
	}
}

func pausedWriter(p place) {
	old := p.lock()
	first := must(write(old, nil, 2, 0))(p)
	small, large := old.NewIncrement(first), must(old.NewWriter())(p)
	defer small.Discard()
	defer large.Discard()
	check(p, errors.Join(fill(small, 3, 0), fill(large, 3, 9)))

	successor := p.takeOver()
	second := must(write(successor, nil, 4, 0))(p)
	_, err := commit(small, first, 3)
	wantError(p, err, archive.ErrBusy, p.url)
	_, err = commit(large, nil, 3)
	wantError(p, err, archive.ErrBusy, p.url)
	_, err = old.Prune(time.Now(), time.Now(), "")
	wantError(p, err, archive.ErrBusy, p.url)
	wantError(p, old.Close(), archive.ErrBusy, p.url)

	_, err = p.location().Lock()
	wantError(p, err, archive.ErrBusy, p.url)
	must(write(successor, second, 5, 0))(p)
	if p.wantVersions(2); len(must(p.location().Store.List(""))(p)) != 3 || p.unfinishedUploads() != 0 {
		p.Errorf("the paused writer left %v and %d uploads", must(p.location().Store.List(""))(p), p.unfinishedUploads())
	}
}

// takenName is a writer that paused after its last look at the lock.
func takenName(p place) {
	d := p.lock()
	full := must(write(d, nil, 2, 0))(p)
	must(write(d, full, 3, 1))(p)
	for _, megabytes := range []int{0, 9} {
		_, err := write(d, full, 4, megabytes)
		wantError(p, err, archive.ErrBusy, p.url)
	}
	if p.wantVersions(3); p.unfinishedUploads() != 0 {
		p.Error("the refused upload stays")
	}
}

func TestServerThatIgnoresConditionsIsRefused(t *testing.T) {
	runAll(t, s3server.Fake(t), map[string]func(place){"ignored-conditions": func(p place) {
		for _, header := range []string{"If-None-Match", "If-Match"} {
			p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				r.Header.Del(header)
				next.ServeHTTP(w, r)
			})
			_, err := p.location().Lock()
			wantError(p, err, nil, "ignores conditional writes")
		}
	}})
}
