package s3

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/url"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/timing/doubling"
)

const (
	// patience is how long a request is retried after its first failure.
	patience = 30 * time.Second
	// The pause after a failure doubles from firstPause to maxPause.
	firstPause, maxPause = 100 * time.Millisecond, 4 * time.Second
	// throttledPause is the least pause after status 429. R2 allows one write per second to a key.
	throttledPause = 1100 * time.Millisecond
)

// retry sends a request until it succeeds or fails for good. Its error names the operation and the
// file, and is one of those of package archive if one fits.
func (s *store) retry(operation, name string, request func(context.Context) error) error {
	var giveUp time.Time
	for attempt, pause := 1, firstPause; ; attempt, pause = attempt+1, doubling.Next(pause, firstPause, maxPause) {
		err := request(s.ctx)
		if err == nil {
			return nil
		} else if s.ctx.Err() != nil {
			return s.ctx.Err()
		} else if attempt == 1 {
			giveUp = time.Now().Add(patience)
		}
		kind := kindOf(err)
		if kind != archive.ErrUnavailable || errors.As(err, new(foreignAnswer)) || attempt == s.attempts || s.attempts == 0 && time.Now().After(giveUp) {
			return s.explain(kind, operation, name, err)
		}
		wait := pause/2 + rand.N(pause/2)
		if isThrottled(err) {
			wait = max(wait, throttledPause)
		}
		if !sleep(s.ctx, wait) {
			return s.ctx.Err()
		}
	}
}

// sleep reports whether the time has passed before the context ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// responseOf is zero unless the server answered.
func responseOf(err error) (r minio.ErrorResponse) {
	errors.As(err, &r)
	return r
}

func isMissing(err error) bool { return responseOf(err).Code == minio.NoSuchKey }

func failedCondition(err error) bool {
	return responseOf(err).StatusCode == http.StatusPreconditionFailed
}

func isThrottled(err error) bool { return responseOf(err).StatusCode == http.StatusTooManyRequests }

func isTransientStatus(code int) bool {
	return code == http.StatusRequestTimeout || code == http.StatusTooManyRequests || code >= 500 && code != http.StatusNotImplemented
}

// kindOf returns nil for a failure that has no kind, and that no retry cures.
func kindOf(err error) error {
	if errors.Is(err, archive.ErrBusy) {
		return archive.ErrBusy
	} else if failed := new(credentialError); errors.As(err, &failed) {
		return failed.kind
	} else if untrusted := new(tls.CertificateVerificationError); errors.As(err, &untrusted) || errors.Is(err, http.ErrSchemeMismatch) ||
		errors.Is(err, errRightConditionFails) {
		return nil
	}
	r := responseOf(err)
	switch r.Code {
	case minio.NoSuchBucket:
		return archive.ErrNoBucket
	case minio.NoSuchKey:
		return fs.ErrNotExist
	case "InvalidObjectState": // It is archived, which must affect no other backup.
		return archive.ErrDamaged
	case "ExpiredToken", "InvalidToken", "AccessDenied":
		return archive.ErrDenied
	case "", "RequestTimeout", "SlowDown", "InternalError", "ConditionalRequestConflict", "OperationAborted", "BadDigest":
		return archive.ErrUnavailable
	}
	switch code := r.StatusCode; {
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		return archive.ErrDenied
	case isTransientStatus(code):
		return archive.ErrUnavailable
	}
	return nil
}

func (s *store) explain(kind error, operation, name string, err error) error {
	if kind == archive.ErrBusy {
		return err
	}
	cause, r := err.Error(), responseOf(err)
	if failed := new(url.Error); r.Code != "" {
		cause = r.Code + ": " + r.Message
	} else if errors.As(err, &failed) && err == error(failed) {
		cause = failed.Err.Error()
	}
	text := fmt.Sprintf("cannot %s s3://%s/%s%s at %s: %.500s", operation, s.bucket, s.prefix, name, s.endpoint, s.credentials.redact(cause))
	switch untrusted := new(tls.CertificateVerificationError); {
	case errors.As(err, new(foreignAnswer)):
		text += "; check AWS_ENDPOINT_URL_S3"
	case kind == archive.ErrUnavailable:
		text += "; finished backups are intact, so try again later"
	case kind == archive.ErrDamaged:
		text += "; restore the object from its archive storage class first"
	case kind == archive.ErrNoBucket:
		text += "; check its name and AWS_ENDPOINT_URL_S3, or create it"
	case kind == archive.ErrDenied && r.Code != "":
		text += "; check the credentials from " + s.credentials.origin + " and their permissions"
		if operation == "write" && s.encryption == nil {
			text += ", and set AWS_S3_SSE if the bucket demands an encryption header"
		}
	case r.StatusCode == http.StatusRequestEntityTooLarge, r.Code == "EntityTooLarge":
		text += "; lower AWS_S3_PART_SIZE, or raise the limit of the proxy before the server"
	case errors.As(err, &untrusted):
		text += "; set AWS_CA_BUNDLE to trust a private CA"
	case r.StatusCode == http.StatusNotImplemented:
		text += "; the server must support conditional writes"
	case kind == nil && r.Region != "":
		text += fmt.Sprintf("; the bucket is in region %.50q, so check AWS_REGION", r.Region)
	}
	if kind == nil {
		return errors.New(text)
	}
	return fmt.Errorf("%w: %s", kind, text)
}
