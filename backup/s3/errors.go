package s3

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"time"

	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/hawser-kv/hawser/backup/archive"
)

// maxClockSkew is the difference from the server's clock that an error mentions. Amazon allows 15 minutes, and others less.
const maxClockSkew = 4 * time.Minute

// failure returns the error of a request as the user sees it, or nil. It names the operation and the
// file, and is one of those of package archive if one fits.
func (s *store) failure(operation, name string, err error) error {
	if err == nil {
		return nil
	} else if s.ctx.Err() != nil {
		return s.ctx.Err()
	}
	if lock, ok := errors.AsType[lockError](err); ok {
		err = lock.cause
	}
	return s.explain(kindOf(err), operation, name, err)
}

// response is what a server has said about a failure.
type response struct {
	status int
	// code and message are empty unless the body is an error of S3. region is the bucket's, if it is named.
	code, message, region string
	// date is zero if the server has given none.
	date time.Time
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
		r.date, _ = http.ParseTime(answer.Response.Header.Get("Date"))
	}
	if answer, ok := errors.AsType[smithy.APIError](err); ok {
		r.code, r.message = answer.ErrorCode(), answer.ErrorMessage()
	}
	return r
}

func isMissing(err error) bool { return responseOf(err).code == "NoSuchKey" }

func isAborted(err error) bool { return responseOf(err).code == "NoSuchUpload" }

func failedCondition(err error) bool { return responseOf(err).status == http.StatusPreconditionFailed }

func isTransientStatus(code int) bool {
	return code == http.StatusRequestTimeout || code == http.StatusTooManyRequests || code >= 500 && code != http.StatusNotImplemented
}

// kindOf returns the error of package archive or fs that a failure stands for, or nil.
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
	case "RequestTimeTooSkewed": // Its status is that of a denial.
		return nil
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
	case code == 0 && isUnanswered(err):
		return archive.ErrUnavailable
	}
	return nil
}

// isUnanswered reports whether a request without a status has reached no S3 server. Otherwise the SDK has
// refused to form it, as it does for an invalid region.
func isUnanswered(err error) bool {
	return errors.As(err, new(*smithyhttp.RequestSendError)) || errors.As(err, new(foreignAnswer)) ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}

// clockAdvice names the difference between the clocks, if the server may have refused a signature for it.
func clockAdvice(r response) string {
	ahead := time.Since(r.date)
	refused := r.status/100 == 4 && !r.date.IsZero()
	switch {
	case refused && ahead > maxClockSkew:
		return fmt.Sprintf("; this machine's clock is %v ahead of the server's, so correct it", ahead.Round(time.Minute))
	case refused && ahead < -maxClockSkew:
		return fmt.Sprintf("; this machine's clock is %v behind the server's, so correct it", -ahead.Round(time.Minute))
	case r.code == "RequestTimeTooSkewed":
		return "; correct the clock of this machine or of the server"
	}
	return ""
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
	text += clockAdvice(r)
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
