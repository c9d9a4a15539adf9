package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	endpoints "github.com/aws/smithy-go/endpoints"

	"github.com/hawser-kv/hawser/backup/archive"
)

const (
	// globalHost stands for Amazon S3. The SDK replaces it by the host of the region.
	globalHost    = "s3.amazonaws.com"
	defaultRegion = "us-east-1"
)

var (
	amazonRegionPattern = regexp.MustCompile(`^([a-z]{2,4}(-[a-z]+)+-[0-9]+|aws-global|)$`)
	// endpointKeyPattern matches the variables and profile keys by which some program names an S3 endpoint.
	endpointKeyPattern = regexp.MustCompile(`(?i)^((aws|s3|s3api)[_.-])*(endpoints?([_-]?url)?|host_base)(_s3)?$`)
)

func (c *settings) ignoresEndpoints() bool {
	return aws.ToBool(cmp.Or(c.env.IgnoreConfiguredEndpoints, c.shared.IgnoreConfiguredEndpoints))
}

// s3Endpoint returns the endpoint that the settings give, or Amazon's if nothing suggests another.
func (c *settings) s3Endpoint() (*url.URL, error) {
	if c.ignoresEndpoints() {
		return &url.URL{Scheme: "https", Host: globalHost}, nil
	}
	given := cmp.Or(env("AWS_ENDPOINT_URL_S3"), env("AWS_ENDPOINT_URL"))
	if name := c.shared.ServicesSectionName; given == "" && name != "" && c.shared.Services.ServiceValues == nil {
		return nil, fmt.Errorf("the AWS profile names the services %q, but the config file has no such section", name)
	}
	// The nested keys are those of a plugin of the AWS CLI that several providers recommend.
	given = cmp.Or(given, c.shared.Services.ServiceValues["s3"]["endpoint_url"],
		c.profile.keys["s3.endpoint_url"], c.profile.keys["s3api.endpoint_url"], c.shared.BaseEndpoint)
	if given == "" {
		if err := c.checkAmazonIsMeant(); err != nil {
			return nil, fmt.Errorf("%w; set AWS_ENDPOINT_URL_S3, which for Amazon S3 is https://%s", err, globalHost)
		}
	}
	e, err := url.Parse(cmp.Or(given, "https://"+globalHost))
	if err != nil || e.Scheme != "http" && e.Scheme != "https" || e.Host == "" || strings.ContainsAny(given, "@?#") || strings.Trim(e.Path, "/") != "" {
		return nil, errors.New("the S3 endpoint (AWS_ENDPOINT_URL_S3) must have the form https://host or http://host:port, without credentials or a path")
	}
	return &url.URL{Scheme: e.Scheme, Host: e.Host}, nil
}

// checkAmazonIsMeant refuses settings that give no endpoint, but suggest a server other than Amazon's.
func (c *settings) checkAmazonIsMeant() error {
	for _, pair := range os.Environ() {
		if name, value, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "AWS_") && value != "" && endpointKeyPattern.MatchString(name) {
			return fmt.Errorf("%s is set, but does not give the S3 endpoint", name)
		}
	}
	for _, key := range c.profile.names {
		if endpointKeyPattern.MatchString(key) {
			return fmt.Errorf("%s in AWS's shared files does not give the S3 endpoint; check its spelling and its section", key)
		}
	}
	if err := c.profile.unreadable; err != nil {
		return fmt.Errorf("%w, and that file may name an endpoint", err)
	}
	if !amazonRegionPattern.MatchString(c.region()) {
		return fmt.Errorf("%q is not a region of Amazon", c.region())
	}
	return nil
}

func isAmazon(e *url.URL) bool {
	return strings.HasSuffix(strings.TrimSuffix(e.Hostname(), ".cn"), ".amazonaws.com")
}

// regionResolver resolves endpoints, and with them the region of signatures, in the bucket's region, for which it
// first asks Amazon.
type regionResolver struct {
	client *s3.Client
	bucket string
	// region is nil until Amazon has named it.
	region atomic.Pointer[string]
}

func (r *regionResolver) ResolveEndpoint(ctx context.Context, p s3.EndpointParameters) (endpoints.Endpoint, error) {
	if r.region.Load() == nil {
		// A redirection and a refusal also name the region. After an outage, the request that needs it is retried.
		out, err := r.client.HeadBucket(ctx, &s3.HeadBucketInput{Bucket: &r.bucket}, once)
		if answer := responseOf(err); err == nil {
			r.region.Store(out.BucketRegion)
		} else if answer.region != "" {
			r.region.Store(&answer.region)
		} else if kindOf(err) == archive.ErrUnavailable {
			return endpoints.Endpoint{}, err
		}
	}
	p.Region = cmp.Or(r.region.Load(), p.Region)
	return s3.NewDefaultEndpointResolverV2().ResolveEndpoint(ctx, p)
}
