package s3

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	endpoints "github.com/aws/smithy-go/endpoints"

	"github.com/hawser-kv/hawser/backup/archive"
)

const (
	instanceOrigin, containerOrigin, profileOrigin = "instance metadata", "the container's role", "the AWS profile"
	// retrieveTimeout is what the SDK gives a credential_process.
	retrieveTimeout = time.Minute
	// expiryWindow is how long before their end keys are replaced. The SDK would use those of a credential_process to the last moment.
	expiryWindow = 5 * time.Minute
)

// origins names the sources of credentials other than a profile.
var origins = map[aws.CredentialSource]string{
	aws.CredentialSourceEnvVars: "AWS_ACCESS_KEY_ID", aws.CredentialSourceEnvVarsSTSWebIDToken: "AWS_WEB_IDENTITY_TOKEN_FILE",
	aws.CredentialSourceHTTP: containerOrigin, aws.CredentialSourceIMDS: instanceOrigin,
}

// credentialSource gives the failures of the SDK's credential provider a kind, and keeps secrets out of
// errors.
type credentialSource struct {
	provider *aws.CredentialsCache
	origin   string
	// last is nil until the source has worked.
	last atomic.Pointer[aws.Credentials]
}

// credentialSource returns the source that the SDK has chosen. It refuses keys that the SDK has skipped,
// because the next source would act under another identity.
func (c *settings) credentialSource() (*credentialSource, error) {
	s := &credentialSource{provider: c.Credentials.(*aws.CredentialsCache), origin: profileOrigin}
	if chain := s.provider.ProviderSources(); len(chain) > 0 {
		s.origin = cmp.Or(origins[chain[0]], profileOrigin)
	}
	switch {
	case env("AWS_ACCESS_KEY_ID")+env("AWS_SECRET_ACCESS_KEY") != "" && !c.env.Credentials.HasKeys():
		return nil, fmt.Errorf("%w: set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither", archive.ErrDenied)
	case slices.Contains(c.profile.names, "aws_access_key_id") && (s.origin == instanceOrigin || s.origin == containerOrigin):
		return nil, fmt.Errorf("%w: AWS's shared files have keys that cannot be used; give both, below the exact name of the profile", archive.ErrDenied)
	}
	return s, nil
}

// Retrieve returns the keys without the blanks around them. Errors: *credentialError.
func (s *credentialSource) Retrieve(ctx context.Context) (aws.Credentials, error) {
	ctx, cancel := context.WithTimeout(ctx, retrieveTimeout)
	defer cancel()
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	keys, err := s.provider.Retrieve(ctx)
	if err != nil {
		return keys, s.failure(err, connected.Load())
	}
	for _, key := range []*string{&keys.AccessKeyID, &keys.SecretAccessKey, &keys.SessionToken} {
		if *key = strings.TrimSpace(*key); strings.ContainsAny(*key, "\r\n") {
			return aws.Credentials{}, s.failure(errors.New("a key or the session token has a line break inside"), false)
		}
	}
	s.last.Store(&keys)
	return keys, nil
}

// InvalidateCredentials is called by the SDK for keys that a server says have expired. Its own cache would keep those of a
// credential_process.
func (s *credentialSource) InvalidateCredentials(rejected aws.Credentials) {
	if last := s.last.Load(); last != nil && *last == rejected {
		s.provider.Invalidate()
	}
}

// static reports whether the source always gives the same keys.
func (s *credentialSource) static() bool {
	return s.provider.IsCredentialsProvider(credentials.StaticCredentialsProvider{})
}

// credentialError is the failure of a source. Its kind is ErrDenied or ErrUnavailable.
type credentialError struct {
	kind error
	text string
}

func (e *credentialError) Error() string { return e.text }

// failure is an outage if the source has worked before, or if its service has one. connected says that a service
// has taken a connection. A machine where instance metadata takes none has no credentials.
func (s *credentialSource) failure(err error, connected bool) error {
	failed := &credentialError{archive.ErrDenied, fmt.Sprintf("no credentials from %s: %v", s.origin, err)}
	if errors.As(err, new(*processcreds.ProviderError)) {
		// The rest quotes what the command has printed.
		failed.text, _, _ = strings.Cut(failed.text, " of process output")
	}
	answer := responseOf(err)
	overloaded := isTransientStatus(answer.status) || slices.Contains(transientCodes, answer.code)
	unreachable := retry.RetryableConnectionError{}.IsErrorRetryable(err).Bool() && !errors.As(err, new(*tls.CertificateVerificationError))
	if s.last.Load() != nil || overloaded || unreachable && (s.origin != instanceOrigin || connected) {
		failed.kind = archive.ErrUnavailable
	} else if s.origin == instanceOrigin {
		failed.text = "there are no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, AWS_PROFILE or a role (" + failed.text + ")"
	}
	return failed
}

// transientCodes are the errors that STS sends with status 400 although a retry may succeed.
var transientCodes = []string{"Throttling", "ThrottlingException", "RequestLimitExceeded", "IDPCommunicationError", "ServiceUnavailable"}

// redact removes the credentials from what a server or a proxy has answered.
func (s *credentialSource) redact(text string) string {
	if v := s.last.Load(); v != nil {
		for _, secret := range []string{v.SessionToken, v.SecretAccessKey, v.AccessKeyID} {
			if len(secret) >= 8 { // A shorter one would match ordinary words.
				text = strings.ReplaceAll(text, secret, "[redacted]")
			}
		}
	}
	return text
}

// redirectSTS makes the client of a credential provider use the endpoint for all services. The SDK
// creates that client before it has read the endpoint, and would send to Amazon a token that is meant
// for the user's own server. The SDK also applies the options of a provider once without a client.
func redirectSTS[Client any](client Client, c *settings) Client {
	if old, ok := any(client).(*sts.Client); ok {
		return any(sts.New(old.Options(), sts.WithEndpointResolverV2(stsResolver{c}))).(Client)
	}
	return client
}

type stsResolver struct{ settings *settings }

func (r stsResolver) ResolveEndpoint(ctx context.Context, p sts.EndpointParameters) (endpoints.Endpoint, error) {
	c := r.settings
	given := cmp.Or(strings.TrimSpace(aws.ToString(p.Endpoint)), env("AWS_ENDPOINT_URL"), c.profile.keys["sts.endpoint_url"], c.shared.BaseEndpoint)
	if given != "" && !c.ignoresEndpoints() {
		p.Endpoint, p.UseFIPS, p.UseDualStack = &given, nil, nil
	}
	return sts.NewDefaultEndpointResolverV2().ResolveEndpoint(ctx, p)
}
