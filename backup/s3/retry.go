package s3

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/background"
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
	for attempt, pause := 1, firstPause; ; attempt, pause = attempt+1, background.NextPause(pause, firstPause, maxPause) {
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
		if !background.Sleep(s.ctx, wait) {
			return s.ctx.Err()
		}
	}
}

// response is what a server has said about a failure.
type response struct {
	status int
	// code and message are empty unless the body is an error of S3. region is the bucket's, if it is named.
	code, message, region string
}

// responseOf is zero unless the server answered.
func responseOf(err error) (r response) {
	if answer, ok := errors.AsType[interface {
		error
		HTTPStatusCode() int
	}](err); ok {
		r.status = answer.HTTPStatusCode()
	}
	if answer, ok := errors.AsType[*smithyhttp.ResponseError](err); ok {
		r.region = answer.Response.Header.Get("X-Amz-Bucket-Region")
	}
	if answer, ok := errors.AsType[smithy.APIError](err); ok {
		r.code, r.message = answer.ErrorCode(), answer.ErrorMessage()
	}
	return r
}

func isMissing(err error) bool { return responseOf(err).code == "NoSuchKey" }

func isAborted(err error) bool { return responseOf(err).code == "NoSuchUpload" }

func failedCondition(err error) bool { return responseOf(err).status == http.StatusPreconditionFailed }

func isThrottled(err error) bool { return responseOf(err).status == http.StatusTooManyRequests }

func isTransientStatus(code int) bool {
	return code == http.StatusRequestTimeout || code == http.StatusTooManyRequests || code >= 500 && code != http.StatusNotImplemented
}

// kindOf returns nil for a failure that has no kind, and that no retry cures.
func kindOf(err error) error {
	if errors.Is(err, archive.ErrBusy) {
		return archive.ErrBusy
	} else if failed := new(credentialError); errors.As(err, &failed) {
		return failed.kind
	} else if errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(tls.RecordHeaderError)) ||
		errors.Is(err, errRightConditionFails) {
		return nil
	}
	r := responseOf(err)
	switch r.code {
	case "NoSuchBucket":
		return archive.ErrNoBucket
	case "NoSuchKey":
		return fs.ErrNotExist
	case "InvalidObjectState": // It is archived, which must affect no other backup.
		return archive.ErrDamaged
	case "ExpiredToken", "InvalidToken", "AccessDenied":
		return archive.ErrDenied
	case "RequestTimeout", "SlowDown", "InternalError", "ConditionalRequestConflict", "OperationAborted", "BadDigest":
		return archive.ErrUnavailable
	}
	switch code := r.status; {
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		return archive.ErrDenied
	case isTransientStatus(code), code/100 == 2: // The body of a success may break off.
		return archive.ErrUnavailable
	case code == 0 && !isUnsent(err):
		return archive.ErrUnavailable
	}
	return nil
}

// isUnsent reports whether the SDK has refused to form a request, as it does for an invalid region.
func isUnsent(err error) bool {
	return errors.As(err, new(*smithy.OperationError)) && !errors.As(err, new(*smithyhttp.RequestSendError)) &&
		!errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled)
}

// explain returns the error that the user sees: what failed, why, and what to do.
func (s *store) explain(kind error, operation, name string, err error) error {
	if kind == archive.ErrBusy {
		return err
	}
	cause, r := err.Error(), responseOf(err)
	if failed, ok := errors.AsType[*credentialError](err); ok {
		cause = failed.text
	} else if unsent, ok := errors.AsType[*smithyhttp.RequestSendError](err); ok {
		cause = unsent.Err.Error()
	} else if r.code != "" {
		cause = r.code + ": " + r.message
	} else if r.status >= 300 {
		cause = fmt.Sprint("status ", r.status, " ", http.StatusText(r.status))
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
	case kind == archive.ErrDenied && r.status != 0:
		text += "; check the credentials from " + s.credentials.origin + " and their permissions"
		if operation == "write" && s.encryption.method == "" {
			text += ", and set AWS_S3_SSE if the bucket demands an encryption header"
		}
	case r.status == http.StatusRequestEntityTooLarge, r.code == "EntityTooLarge":
		text += "; lower AWS_S3_PART_SIZE, or raise the limit of the proxy before the server"
	case errors.As(err, &untrusted):
		text += "; set AWS_CA_BUNDLE to trust a private CA"
	case r.status == http.StatusNotImplemented:
		text += "; the server must support conditional writes, and any encryption that AWS_S3_SSE asks for"
	case kind == nil && r.region != "":
		text += fmt.Sprintf("; the bucket is in region %.50q, so check AWS_REGION", r.region)
	}
	if kind == nil {
		return errors.New(text)
	}
	return fmt.Errorf("%w: %s", kind, text)
}
