package s3

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/background"
)

const (
	lockName = ".lock"
	// lockTTL is the age, by the server's clock, at which a lock can be taken over.
	lockTTL       = 30 * time.Second
	renewInterval = lockTTL / 3
	// cleanupTimeout bounds a request that is also sent after the store's context has ended.
	cleanupTimeout = 5 * time.Second
	// releaseAttempts is the least number of attempts at a release, whose failure keeps others out.
	releaseAttempts = 6
)

// lockContent is the JSON of the lock object.
type lockContent struct {
	Owner string `json:"owner"`
	Host  string `json:"host"`
	// Writes makes each ETag differ from the last.
	Writes   int  `json:"writes"`
	Released bool `json:"released,omitempty"`
	// Each holder passes on what is known of the server. BareETag is true if it wants no quotes in
	// If-Match, as some versions of Ceph do.
	BareETag bool           `json:"bare_etag,omitempty"`
	Tested   conditionsTest `json:"tested,omitzero"`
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
	out, err := s.client.GetObject(ctx, &s3.GetObjectInput{Bucket: &s.bucket, Key: s.key(lockName)})
	if isMissing(err) {
		return seen, nil
	} else if err != nil {
		return seen, err
	}
	defer out.Body.Close()
	content, err := io.ReadAll(io.LimitReader(out.Body, 4<<10))
	if err != nil {
		return seen, err
	}
	_ = json.Unmarshal(content, &seen.lockContent) // Other content expires like a lock.
	now, ok := awsmiddleware.GetServerTime(out.ResultMetadata)
	if !ok {
		now = time.Now()
	}
	seen.etag, seen.age = bareETag(out.ETag), now.Sub(aws.ToTime(out.LastModified))
	return seen, nil
}

// bareETag removes the quotes, and the mark of a proxy that may compress.
func bareETag(etag *string) string {
	return strings.Trim(strings.TrimPrefix(aws.ToString(etag), "W/"), `"`)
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
	} else if seen.etag != "" && !seen.Released && seen.age <= lockTTL && !s.opener.abandoned(seen.Owner) {
		return nil, s.busy(seen)
	}
	host, _ := os.Hostname()
	l := &lock{store: s, content: lockContent{Owner: rand.Text(), Host: host, BareETag: seen.BareETag, Tested: seen.Tested}, etag: seen.etag}
	if err := l.confirm(); err != nil {
		s.opener.abandon(l.content.Owner) // A write whose answer was lost may have succeeded.
		return nil, err
	}
	if l.content.Tested.holdsFor(s.endpoint) && l.content.BareETag == seen.BareETag {
		return l, nil
	}
	l.content.Tested = conditionsTest{}
	if err := l.testConditions(seen.etag != ""); err != nil {
		l.giveUp(err)
		return nil, err
	}
	return l, nil
}

// giveUp frees a lock whose test has failed, so that the next writer does not blame this one.
func (l *lock) giveUp(cause error) {
	switch {
	case errors.Is(cause, archive.ErrUnavailable), errors.Is(cause, archive.ErrBusy):
		l.store.opener.abandon(l.content.Owner)
	case l.release() != nil && l.store.ctx.Err() == nil && time.Since(l.renewed) < renewInterval:
		// No conditional write succeeds on this server. The lock is too young to be another's.
		_ = l.put(l.store.ctx, condition{}) // It expires otherwise.
	}
}

// put writes the lock. If the server limits the writes to a key, it waits for its turn once.
func (l *lock) put(ctx context.Context, when condition) error {
	l.content.Writes++
	content, _ := json.Marshal(l.content) // It cannot fail.
	sent := time.Now()
	etag, err := l.store.put(ctx, lockName, content, when)
	if isThrottled(err) && background.Sleep(ctx, throttledPause) {
		etag, err = l.store.put(ctx, lockName, content, when)
	}
	if err == nil {
		l.etag, l.renewed = etag, sent
	}
	return err
}

// renew writes the lock unless the last write is younger than maxAge. Errors: ErrBusy.
func (l *lock) renew(ctx context.Context, maxAge time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.renewed) < maxAge {
		return nil
	}
	for reread, respelled := false, false; ; {
		err := l.put(ctx, l.condition(l.etag))
		if !failedCondition(err) && !isMissing(err) {
			return err
		}
		seen, failed := l.store.readLock(ctx)
		switch {
		case failed != nil:
			return failed
		case seen.etag != "" && seen.etag == l.etag: // The condition held.
			if l.content.BareETag = !l.content.BareETag; respelled {
				return errRightConditionFails
			}
			respelled = true
		case seen.etag != "" && seen.Owner != l.content.Owner:
			l.renewed = time.Time{}
			return l.store.busy(seen)
		case reread:
			return err
		default: // An earlier write has succeeded without an answer, or the object was deleted.
			l.etag, reread = seen.etag, true
		}
	}
}

// check returns nil if the lock is held and far from its expiry. It writes only if that is due,
// because reads are not limited. Errors: ErrBusy.
func (l *lock) check(ctx context.Context) error {
	seen, err := l.store.readLock(ctx)
	switch {
	case err != nil:
		return err
	case seen.Owner != l.content.Owner:
		return l.renew(ctx, 0) // It decides who holds the lock.
	}
	return l.renew(ctx, renewInterval)
}

// confirm writes the lock, with retries.
func (l *lock) confirm() error {
	return l.store.retry("write", lockName, func(ctx context.Context) error { return l.renew(ctx, 0) })
}

// release marks the object instead of deleting it, because few servers delete conditionally. It also
// works after the store's context has ended.
func (l *lock) release() error {
	l.mu.Lock()
	l.content.Released = true
	l.mu.Unlock()
	s := *l.store
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.ctx), cleanupTimeout)
	defer cancel()
	s.ctx, s.attempts = ctx, max(s.attempts, releaseAttempts)
	err := s.retry("release", lockName, func(ctx context.Context) error { return l.renew(ctx, 0) })
	if err != nil {
		s.opener.abandon(l.content.Owner)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return s.explain(archive.ErrUnavailable, "release", lockName, err)
	}
	return err
}
