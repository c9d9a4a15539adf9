package s3

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/hawser-kv/hawser/backup/archive"
)

// session holds the lock, and renews it in a goroutine until Close.
type session struct {
	store  *store
	lock   *lock
	stop   context.CancelFunc
	keeper sync.WaitGroup

	mu sync.Mutex
	// abandoned are the uploads that an outage kept from being aborted.
	abandoned []multipart
}

// multipart identifies an upload on the server.
type multipart struct{ name, id string }

func (s *store) Lock() (archive.Session, error) {
	l, err := s.acquire()
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(s.ctx)
	w := &session{store: s, lock: l, stop: stop}
	w.keeper.Go(func() { w.keep(ctx) })
	if err := w.abortPredecessors(); err != nil {
		_ = w.Close() // The lock expires otherwise.
		return nil, err
	}
	return w, nil
}

func (w *session) keep(ctx context.Context) {
	for ticks := time.Tick(renewInterval); ; {
		select {
		case <-ticks:
		case <-ctx.Done():
			return
		}
		attempt, cancel := context.WithTimeout(ctx, renewInterval)
		err := w.lock.renew(attempt, renewInterval/2)
		if cancel(); errors.Is(err, archive.ErrBusy) {
			return // The next change reports it.
		} else if err == nil {
			w.abort()
		}
	}
}

// abortPredecessors removes the unfinished uploads of earlier writers, which cost storage.
func (w *session) abortPredecessors() error {
	s := w.store
	var found []multipart
	input := &s3.ListMultipartUploadsInput{Bucket: &s.bucket, Prefix: &s.prefix}
	for more := true; more; {
		page, err := s.client.ListMultipartUploads(s.ctx, input)
		if err != nil {
			break // Backups work without this permission.
		}
		for _, u := range page.Uploads {
			// SeaweedFS does not escape these keys, so a prefix may come back altered.
			if key := aws.ToString(u.Key); strings.Count(key, "/") == strings.Count(s.prefix, "/") && strings.HasSuffix(key, ".hbk") {
				found = append(found, multipart{path.Base(key), aws.ToString(u.UploadId)})
			}
		}
		more = aws.ToBool(page.IsTruncated) && (differ(page.NextKeyMarker, input.KeyMarker) || differ(page.NextUploadIdMarker, input.UploadIdMarker))
		input.KeyMarker, input.UploadIdMarker = page.NextKeyMarker, page.NextUploadIdMarker
	}
	if len(found) == 0 {
		return s.ctx.Err()
	}
	// After a pause, the listing could show the uploads of a successor.
	if err := w.lock.check(s.ctx); err != nil {
		return s.failure("read", lockName, err)
	}
	w.abort(found...)
	return nil
}

// abort tries once to remove the given uploads, and those that are left from earlier calls.
func (w *session) abort(uploads ...multipart) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.store
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.ctx), cleanupTimeout)
	defer cancel()
	w.abandoned = slices.DeleteFunc(append(w.abandoned, uploads...), func(u multipart) bool {
		_, err := s.client.AbortMultipartUpload(ctx, &s3.AbortMultipartUploadInput{Bucket: &s.bucket, Key: s.key(u.name), UploadId: &u.id}, once)
		return err == nil || kindOf(err) != archive.ErrUnavailable
	})
}

func (w *session) Create(name string) (archive.Upload, error) {
	return &upload{session: w, multipart: multipart{name: name}}, nil
}

func (w *session) KeepOwner(bool) error { return nil }

func (w *session) Delete(name string) error {
	s := w.store
	_, err := s.client.DeleteObject(s.ctx, &s3.DeleteObjectInput{Bucket: &s.bucket, Key: s.key(name)}, guardedBy(w.lock.renewIfDue))
	if isMissing(err) {
		return nil
	}
	return s.failure("delete", name, err)
}

func (w *session) Close() error {
	w.stop()
	w.keeper.Wait()
	return w.lock.release()
}
