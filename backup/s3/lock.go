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
	"github.com/aws/smithy-go/middleware"

	"github.com/hawser-kv/hawser/backup/archive"
)

const (
	lockName = ".lock"
	// lockTTL is the age, by the server's clock, at which a lock can be taken over.
	lockTTL       = 30 * time.Second
	renewInterval = lockTTL / 3
	// cleanupTimeout bounds a request that is also sent after the store's context has ended.
	cleanupTimeout = 5 * time.Second
	// lockAttempts is the least number of attempts at a write of the lock. Some servers take only one write
	// per second to a key, and a failed release keeps others out.
	lockAttempts = 6
	// maxLockBytes is far above the size of the lock object.
	maxLockBytes = 4 << 10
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
	content, err := io.ReadAll(io.LimitReader(out.Body, maxLockBytes))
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
	seen, err := s.readLock(s.ctx)
	if err != nil {
		return nil, s.failure("read", lockName, err)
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
		// No conditional write succeeds on this server. The lock is too young to be another's, also at the last retry.
		ctx, cancel := context.WithTimeout(l.store.ctx, cleanupTimeout)
		defer cancel()
		_ = l.put(ctx, condition{}) // It expires otherwise.
	}
}

// put writes the lock. An attempt whose answer is lost makes the condition of the next one fail.
func (l *lock) put(ctx context.Context, when condition) error {
	l.content.Writes++
	content, _ := json.Marshal(l.content) // It cannot fail.
	sent := time.Now()
	etag, err := l.store.put(ctx, lockName, content, when, func(o *s3.Options) {
		if o.RetryMaxAttempts != 0 || l.content.Released { // A release does not wait out an outage.
			o.RetryMaxAttempts = max(o.RetryMaxAttempts, lockAttempts)
		}
	})
	if err == nil {
		l.etag, l.renewed = etag, sent
	}
	return err
}

// renew writes the lock unless the last write is younger than maxAge. If the server refuses that, the
// object's content decides who holds the lock. Errors: ErrBusy.
func (l *lock) renew(ctx context.Context, maxAge time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.renewed) < maxAge {
		return nil
	}
	for reread, respelled := false, false; ; {
		sent := time.Now()
		err := l.put(ctx, l.condition(l.etag))
		if !failedCondition(err) && !isMissing(err) {
			return err
		}
		seen, failed := l.store.readLock(ctx)
		// An attempt of this very write may have succeeded without an answer. After a long outage, that is too old to count.
		landed := seen.Owner == l.content.Owner && seen.Writes == l.content.Writes
		switch {
		case failed != nil:
			return failed
		case landed && (reread || time.Since(sent) < renewInterval):
			l.etag, l.renewed = seen.etag, sent
			return nil
		case seen.etag != "" && seen.etag == l.etag: // The condition held.
			l.content.BareETag = !l.content.BareETag
			if respelled {
				return errRightConditionFails
			}
			respelled = true
		case seen.etag != "" && seen.Owner != l.content.Owner:
			l.renewed = time.Time{}
			return l.store.busy(seen)
		case reread:
			return err
		default: // An earlier write has succeeded without an answer, or the object was deleted.
			l.etag = seen.etag
			reread = true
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
	return l.renewIfDue(ctx)
}

// renewIfDue returns nil if the lock was written recently, or can be written now. Errors: ErrBusy.
func (l *lock) renewIfDue(ctx context.Context) error { return l.renew(ctx, renewInterval) }

// lockError is the failure of a guard. It hides the cause, which is not the answer to the guarded request, and has had its retries.
type lockError struct{ cause error }

func (e lockError) Error() string { return e.cause.Error() }

// guardedBy is the option of a request that needs the lock. It calls check before each attempt, since an outage can outlast the lock.
func guardedBy(check func(context.Context) error) func(*s3.Options) {
	guard := middleware.FinalizeMiddlewareFunc("CheckLock",
		func(ctx context.Context, in middleware.FinalizeInput, next middleware.FinalizeHandler) (middleware.FinalizeOutput, middleware.Metadata, error) {
			if err := check(ctx); err != nil {
				return middleware.FinalizeOutput{}, middleware.Metadata{}, lockError{err}
			}
			return next.HandleFinalize(ctx, in)
		})
	return s3.WithAPIOptions(func(stack *middleware.Stack) error { return stack.Finalize.Insert(guard, "Retry", middleware.After) })
}

// confirm writes the lock.
func (l *lock) confirm() error { return l.store.failure("write", lockName, l.renew(l.store.ctx, 0)) }

// release marks the object instead of deleting it, because few servers delete conditionally. It also
// works after the store's context has ended.
func (l *lock) release() error {
	l.mu.Lock()
	l.content.Released = true
	l.mu.Unlock()
	s := l.store
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.ctx), cleanupTimeout)
	defer cancel()
	err := l.renew(ctx, 0)
	if err == nil {
		return nil
	}
	s.opener.abandon(l.content.Owner)
	return s.explain(kindOf(err), "release", lockName, err)
}
