package s3

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/hawser-kv/hawser/backup/archive"
)

const (
	lockName = ".lock"
	// lockTTL is the age, by the server's clock, at which a lock can be taken over.
	lockTTL       = 30 * time.Second
	renewInterval = lockTTL / 3
	// cleanupTimeout bounds a request that is also sent after the store's context has ended.
	cleanupTimeout = 5 * time.Second
)

// lockContent is the JSON of the lock object.
type lockContent struct {
	Owner string `json:"owner"`
	Host  string `json:"host"`
	// Writes makes each ETag differ from the last.
	Writes   int  `json:"writes"`
	Released bool `json:"released,omitempty"`
}

// lock is a lease on a location. Every write of it is conditional, so of two writers one finds that
// it has lost. That may be after it has stored or deleted one more file, which does no harm: a file
// never replaces another, and a backup is pruned only after a newer one is complete.
type lock struct {
	store *store

	mu      sync.Mutex
	content lockContent
	// etag is that of the object when it was last seen, or empty if it was missing.
	etag string
	// renewed is when the last successful write was sent.
	renewed time.Time
}

// seenLock is the lock object. It is zero if that is missing.
type seenLock struct {
	lockContent
	etag string
	age  time.Duration
}

func (s *store) readLock(ctx context.Context) (seen seenLock, _ error) {
	body, info, header, err := s.client.GetObject(ctx, s.bucket, s.prefix+lockName, minio.GetObjectOptions{})
	if isMissing(err) {
		return seen, nil
	} else if err != nil {
		return seen, err
	}
	defer body.Close()
	content, err := io.ReadAll(io.LimitReader(body, 4<<10))
	if err != nil {
		return seen, err
	}
	_ = json.Unmarshal(content, &seen.lockContent) // Other content expires like a lock.
	now, err := http.ParseTime(header.Get("Date"))
	if err != nil {
		now = time.Now()
	}
	seen.etag, seen.age = info.ETag, now.Sub(info.LastModified)
	return seen, nil
}

func (s *store) busy(seen seenLock) error {
	return fmt.Errorf("%s: %w (it runs on %.100q; if it has crashed, its lock expires within %v)", s, archive.ErrBusy, seen.Host, lockTTL)
}

func (s *store) acquire() (*lock, error) {
	var seen seenLock
	err := s.retry("read", lockName, func(ctx context.Context) (err error) {
		seen, err = s.readLock(ctx)
		return err
	})
	if err != nil {
		return nil, err
	} else if seen.etag != "" && !seen.Released && seen.age <= lockTTL {
		return nil, s.busy(seen)
	}
	host, _ := os.Hostname()
	l := &lock{store: s, content: lockContent{Owner: rand.Text(), Host: host}, etag: seen.etag}
	if err = l.confirm(0); err == nil {
		err = l.checkConditions()
	}
	if err != nil {
		if !errors.Is(err, archive.ErrUnavailable) {
			_ = l.release() // It expires otherwise.
		}
		return nil, err
	}
	return l, nil
}

// put writes the lock if its ETag is the given one, or if there is neither.
func (l *lock) put(ctx context.Context, etag string) error {
	l.content.Writes++
	content, _ := json.Marshal(l.content) // It cannot fail.
	sent := time.Now()
	etag, err := l.store.put(ctx, lockName, content, etag)
	if err == nil {
		l.etag, l.renewed = etag, sent
	}
	return err
}

// checkConditions sends two writes that the server must reject. No other goroutine has the lock yet.
func (l *lock) checkConditions() error {
	for _, etag := range []string{"", "00000000000000000000000000000000"} {
		var ignored bool
		err := l.store.retry("write", lockName, func(ctx context.Context) error {
			err := l.put(ctx, etag)
			if ignored = err == nil; failedCondition(err) {
				return nil
			}
			return err
		})
		if err != nil {
			return err
		} else if ignored {
			return fmt.Errorf("%s ignores conditional writes (If-None-Match and If-Match), so two writers could corrupt a backup; "+
				"upgrade it, or write to a directory and copy the files", l.store.endpoint)
		}
	}
	return nil
}

// renew writes the lock unless the last write is younger than maxAge. Errors: ErrBusy.
func (l *lock) renew(ctx context.Context, maxAge time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.renewed) < maxAge {
		return nil
	}
	for retried := false; ; retried = true {
		err := l.put(ctx, l.etag)
		if !failedCondition(err) && !isMissing(err) {
			return err
		}
		// An earlier write may have succeeded without an answer.
		seen, failed := l.store.readLock(ctx)
		switch {
		case failed != nil:
			return failed
		case seen.etag != "" && seen.Owner != l.content.Owner:
			l.renewed = time.Time{}
			return l.store.busy(seen)
		case retried:
			return err
		}
		l.etag = seen.etag
	}
}

// confirm is renew with retries.
func (l *lock) confirm(maxAge time.Duration) error {
	return l.store.retry("write", lockName, func(ctx context.Context) error { return l.renew(ctx, maxAge) })
}

// release marks the object instead of deleting it, because few servers delete conditionally.
func (l *lock) release() error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(l.store.ctx), cleanupTimeout)
	defer cancel()
	l.mu.Lock()
	l.content.Released = true
	l.mu.Unlock()
	if err := l.renew(ctx, 0); err != nil {
		return l.store.explain(kindOf(err), "release", lockName, err)
	}
	return nil
}
