package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/logging"
	"github.com/dustin/go-humanize"
)

// settings are what the SDK has read from the environment and from AWS's shared files.
type settings struct {
	aws.Config
	env    config.EnvConfig
	shared config.SharedConfig
	// profile also has the keys that the SDK skips.
	profile profile
}

// env returns a variable without the blanks around it. A Kubernetes Secret often ends in a newline.
func env(name string) string { return strings.TrimSpace(os.Getenv(name)) }

// loadSettings reads AWS's configuration. It sends no request.
func loadSettings(ctx context.Context, options ...func(*config.LoadOptions) error) (_ *settings, err error) {
	c, client := new(settings), newCredentialsClient()
	c.Config, err = loadConfig(ctx, append(options,
		config.WithHTTPClient(client),
		config.WithLogger(logging.Nop{}),
		config.WithRegion(cmp.Or(env("AWS_REGION"), env("AWS_DEFAULT_REGION"))),
		config.WithDefaultRegion(defaultRegion),
		config.WithCredentialsCacheOptions(func(o *aws.CredentialsCacheOptions) { o.ExpiryWindow = expiryWindow }),
		config.WithEndpointCredentialOptions(func(o *endpointcreds.Options) { o.HTTPClient = client }),
		config.WithAssumeRoleCredentialOptions(func(o *stscreds.AssumeRoleOptions) { o.Client = redirectSTS(o.Client, c) }),
		config.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) { o.Client = redirectSTS(o.Client, c) }),
	)...)
	if err != nil {
		return nil, fmt.Errorf("AWS's configuration: %w", err)
	}
	for _, source := range c.ConfigSources {
		switch source := source.(type) {
		case config.EnvConfig:
			c.env = source
		case config.SharedConfig:
			c.shared = source
		}
	}
	c.profile, err = c.readProfile()
	return c, err
}

// configure creates the client. Tests pass options that keep it from sending.
func (s *store) configure(options ...func(*config.LoadOptions) error) error {
	c, err := loadSettings(s.ctx, options...)
	if err != nil {
		return err
	}
	e, err := c.s3Endpoint()
	if err != nil {
		return err
	}
	if s.parts, err = configuredPartSizes(); err != nil {
		return err
	}
	if s.encryption, err = c.encryption(); err != nil {
		return err
	}
	if s.credentials, err = c.credentialSource(); err != nil {
		return err
	}
	pathStyle, err := c.pathStyle(e)
	if err != nil {
		return err
	}
	s.endpoint, s.attempts = e.String(), max(cmp.Or(c.env.RetryMaxAttempts, c.shared.RetryMaxAttempts), 0)
	lifetime := cmp.Or(s.opener.Lifetime, context.Background())
	trusted := c.HTTPClient.(*awshttp.BuildableClient).GetTransport().TLSClientConfig.RootCAs
	s.client = s3.NewFromConfig(c.Config, func(o *s3.Options) {
		o.Credentials, o.HTTPClient = s.credentials, checkedClient{newTransport(lifetime, trusted), s.bucket}
		o.UsePathStyle, o.BaseEndpoint = pathStyle, nil
		if e.Hostname() == globalHost {
			o.UseAccelerate = strings.EqualFold(c.profile.keys["s3.use_accelerate_endpoint"], "true")
		} else {
			o.BaseEndpoint, o.EndpointOptions = &s.endpoint, s3.EndpointResolverOptions{}
		}
		// Many servers reject the SDK's checksums and their aws-chunked trailers, or store them as
		// content. Writes carry Content-MD5 instead, and each file has its own checksum.
		o.RequestChecksumCalculation, o.ResponseChecksumValidation = aws.RequestChecksumCalculationWhenRequired, aws.ResponseChecksumValidationWhenRequired
		o.ContinueHeaderThresholdBytes, o.APIOptions = -1, append(o.APIOptions, plainRequests)
		s.useRetryer(o)
	})
	if region := c.region(); isAmazon(e) && (region == "" || region == "aws-global") {
		s.client = s3.New(s.client.Options(), s3.WithEndpointResolverV2(&regionResolver{client: s.client, bucket: s.bucket}))
	}
	return nil
}

// region is empty unless the user has given one.
func (c *settings) region() string { return cmp.Or(strings.TrimSpace(c.env.Region), c.shared.Region) }

// decimalUnitPattern matches the units that the AWS CLI takes for binary ones.
var decimalUnitPattern = regexp.MustCompile(`(?i)([kmgt])b?$`)

func configuredPartSizes() (partSizes, error) {
	given := env("AWS_S3_PART_SIZE")
	if given == "" {
		return partSizes{first: defaultPartBytes}, nil
	}
	size, err := humanize.ParseBytes(decimalUnitPattern.ReplaceAllString(given, "${1}iB"))
	if err != nil || size < minPartBytes || size > 1<<30 {
		return partSizes{}, errors.New("AWS_S3_PART_SIZE must be a size from 5MiB, which is S3's minimum, to 1GiB")
	}
	return partSizes{first: int(size), fixed: true}, nil
}

// encryption asks the server to encrypt an object. The zero value does not.
type encryption struct {
	method types.ServerSideEncryption
	kmsKey *string
}

func (c *settings) encryption() (e encryption, _ error) {
	method := strings.ToLower(cmp.Or(env("AWS_S3_SSE"), c.profile.keys["s3.sse"]))
	if key := cmp.Or(env("AWS_S3_SSE_KMS_KEY_ID"), c.profile.keys["s3.sse_kms_key_id"]); key != "" {
		method, e.kmsKey = cmp.Or(method, "aws:kms"), &key
	}
	switch {
	case method == "aes256" && e.kmsKey == nil:
		e.method = types.ServerSideEncryptionAes256
	case method == "", method == "aws:kms", method == "aws:kms:dsse":
		e.method = types.ServerSideEncryption(method)
	default:
		return e, errors.New("AWS_S3_SSE or the profile's s3.sse must be aws:kms, aws:kms:dsse or, without a KMS key, AES256")
	}
	return e, nil
}

// pathStyle reports whether the bucket goes in the path of a URL, and not in its host name. That is
// the default for all but the providers that have dropped it.
func (c *settings) pathStyle(e *url.URL) (bool, error) {
	if force := env("AWS_S3_FORCE_PATH_STYLE"); force != "" {
		path, err := strconv.ParseBool(force)
		if err != nil {
			return false, errors.New("AWS_S3_FORCE_PATH_STYLE must be true or false")
		}
		return path, nil
	}
	switch style := strings.ToLower(c.profile.keys["s3.addressing_style"]); style {
	case "", "auto":
		return !isAmazon(e) && !strings.HasSuffix(e.Hostname(), ".aliyuncs.com"), nil
	case "path", "virtual":
		return style == "path", nil
	}
	return false, errors.New("s3.addressing_style of the AWS profile must be path, virtual or auto")
}
