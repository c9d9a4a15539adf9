package s3

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"

	"github.com/hawser-kv/hawser/backup/archive"
)

const (
	// patience is how long a request is retried after its first failure, unless the user has set a number of attempts.
	patience = 30 * time.Second
	// The limit of the random pause after a failure doubles from firstPause to maxPause.
	firstPause, maxPause = 100 * time.Millisecond, 4 * time.Second
)

// useRetryer configures the SDK's retryer. It does not ration retries over all requests as it would by default,
// because one that fails ends a whole backup or restore.
func (s *store) useRetryer(o *s3.Options) {
	var limit retry.RateLimiter = ratelimit.None
	if s.attempts == 0 {
		limit = timeLimit{}
		o.APIOptions = append(o.APIOptions, addFirstFailure)
	}
	standard := retry.NewStandard(func(r *retry.StandardOptions) {
		r.BaseDelay = firstPause
		r.MaxBackoff = maxPause
		r.RateLimiter = limit
		r.Retryables = slices.Insert(r.Retryables, 0, retry.IsErrorRetryable(retry.IsErrorRetryableFunc(s.isRetryable)))
	})
	o.Retryer = retry.AddWithMaxAttempts(standard, s.attempts) // It takes 0 for no limit.
	o.RetryMaxAttempts = s.attempts
}

// isRetryable adds what we know to the SDK's rules, which also cover expired keys and a wrong clock.
func (s *store) isRetryable(err error) aws.Ternary {
	answer := responseOf(err)
	switch {
	case errors.As(err, new(foreignAnswer)), errors.As(err, new(lockError)):
		return aws.FalseTernary
	case kindOf(err) == archive.ErrUnavailable:
		return aws.TrueTernary
	case answer.status == 0: // The SDK would retry an untrusted certificate.
		return aws.FalseTernary
	case answer.code == "ExpiredToken" && s.credentials.static():
		return aws.FalseTernary
	}
	return aws.UnknownTernary
}

// once is the option of a request that is not retried.
func once(o *s3.Options) { o.Retryer = aws.NopRetryer{} }

// firstFailureKey is the key of a *time.Time in the context of a request. That is zero until the request has failed.
type firstFailureKey struct{}

func addFirstFailure(stack *middleware.Stack) error {
	return stack.Initialize.Add(middleware.InitializeMiddlewareFunc("FirstFailure",
		func(ctx context.Context, in middleware.InitializeInput, next middleware.InitializeHandler) (middleware.InitializeOutput, middleware.Metadata, error) {
			return next.HandleInitialize(context.WithValue(ctx, firstFailureKey{}, new(time.Time)), in)
		}), middleware.Before)
}

// timeLimit allows the retries of a request for as long as patience. No number of attempts can do that,
// since one fails at once if the server is down, and after maxSilence if it is silent.
type timeLimit struct{}

func (timeLimit) GetToken(ctx context.Context, _ uint) (release func() error, _ error) {
	first := ctx.Value(firstFailureKey{}).(*time.Time)
	if first.IsZero() {
		*first = time.Now()
	}
	if time.Since(*first) > patience {
		return nil, errors.New("the time for retries is over")
	}
	return func() error { return nil }, nil
}

func (timeLimit) AddTokens(uint) error { return nil }
