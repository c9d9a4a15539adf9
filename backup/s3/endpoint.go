package s3

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const globalHost = "s3.amazonaws.com"

var (
	regionPattern       = regexp.MustCompile(`^[\w.:-]*$`)
	amazonRegionPattern = regexp.MustCompile(`^[a-z]{2,4}(-[a-z]+)+-[0-9]+$`)
	// amazonDomains are those of the regions outside amazonaws.com, by the start of their names.
	amazonDomains = map[string]string{
		"cn-": "amazonaws.com.cn", "eusc-": "amazonaws.eu", "us-iso-": "c2s.ic.gov", "us-isob-": "sc2s.sgov.gov",
		"eu-isoe-": "cloud.adc-e.uk", "us-isof-": "csp.hci.ic.gov",
	}
	// foreignVariables name the endpoint for other programs, but not for AWS's.
	foreignVariables = []string{"AWS_ENDPOINT", "AWS_ENDPOINTS", "AWS_ENDPOINT_S3", "AWS_S3_ENDPOINT", "AWS_S3_ENDPOINT_URL"}
)

// variant is the kind of Amazon's endpoints to use where none is configured.
type variant struct{ fips, dualStack bool }

func (s *settings) variant() (v variant, err error) {
	if v.fips, err = s.get("AWS_USE_FIPS_ENDPOINT", "use_fips_endpoint").isTrue(); err == nil {
		v.dualStack, err = s.get("AWS_USE_DUALSTACK_ENDPOINT", "s3.use_dualstack_endpoint", "use_dualstack_endpoint").isTrue()
	}
	return v, err
}

func (s *settings) ignoresEndpoints() (bool, error) {
	return s.get("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "ignore_configured_endpoint_urls").isTrue()
}

// endpointOf returns the configured endpoint of a service, such as "s3" or "sts". It has no value if
// that is Amazon's.
func (s *settings) endpointOf(service string) (setting, error) {
	if ignored, err := s.ignoresEndpoints(); ignored || err != nil {
		return setting{}, err
	}
	for _, variable := range []string{"AWS_ENDPOINT_URL_" + strings.ToUpper(service), "AWS_ENDPOINT_URL"} {
		if found := s.get(variable); found.value != "" {
			return found, nil
		}
	}
	key := service + ".endpoint_url"
	if name := s.profile["services"]; name != "" {
		services, ok := s.config.sections[title{"services", name}]
		if !ok {
			return setting{}, fmt.Errorf("the AWS profile %q names the services %q, but %s has no such section", s.name, name, s.config.path)
		} else if services[key] != "" {
			return setting{fmt.Sprintf("%s of the AWS services %q", key, name), services[key]}, nil
		}
	}
	// The nested keys are those of a plugin of the AWS CLI that several providers recommend.
	return s.get("", key, service+"api.endpoint_url", "endpoint_url"), nil
}

// checkAmazonIsMeant refuses settings that look like an endpoint, but are none. Otherwise the
// requests would go to Amazon.
func (s *settings) checkAmazonIsMeant() error {
	if ignored, _ := s.ignoresEndpoints(); ignored {
		return nil
	}
	const remedy = "set AWS_ENDPOINT_URL_S3, which for Amazon S3 is https://" + globalHost
	for _, name := range append([]string{"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"}, foreignVariables...) {
		if os.Getenv(name) != "" {
			return fmt.Errorf("%s is set, but does not give the S3 endpoint; %s", name, remedy)
		}
	}
	services := s.config.sections[title{"services", s.profile["services"]}]
	for _, keys := range []section{s.profile, services} {
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			if looksLikeS3Endpoint(key, keys[key]) {
				return fmt.Errorf("%s of the AWS profile %q does not give the S3 endpoint; write endpoint_url = URL in the profile, or %s", key, s.name, remedy)
			}
		}
	}
	if err := s.config.unreadable; err != nil {
		return fmt.Errorf("%w; that file may name an endpoint, so make it readable, or %s", err, remedy)
	}
	if env("AWS_CONFIG_FILE") != "" && s.config.sections == nil {
		return fmt.Errorf("AWS_CONFIG_FILE names %s, which does not exist; correct it, or %s", s.config.path, remedy)
	}
	if region := s.region(); region.value != "" && region.value != "aws-global" && !amazonRegionPattern.MatchString(region.value) {
		return fmt.Errorf("%s is %q, which is not a region of Amazon; %s", region.name, region.value, remedy)
	}
	return nil
}

// looksLikeS3Endpoint reports whether a key that gave no endpoint was probably meant to.
func looksLikeS3Endpoint(key, value string) bool {
	parent, name, nested := strings.Cut(key, ".")
	if !nested {
		name = key
	} else if parent != "s3" && parent != "s3api" && !strings.HasPrefix(parent, "aws_") && parent != "endpoint_url" {
		return false // It is another service's.
	}
	name = strings.NewReplacer("_", "", "-", "", "aws", "", "s3", "").Replace(name)
	return slices.Contains([]string{"endpoint", "endpointurl", "hostbase"}, name) && value != "" || key == "endpoint_url"
}

// endpoint says where the requests to S3 go.
type endpoint struct {
	// base is what the client is created with. The client replaces the host of Amazon's by the region's.
	base *url.URL
	// host, unless empty, is used instead of that replacement.
	host string
	// region is empty if Amazon is to be asked for the bucket's.
	region    string
	dualStack bool
}

func (e endpoint) String() string { return e.base.Scheme + "://" + cmp.Or(e.host, e.base.Host) }

func (s *settings) s3Endpoint() (e endpoint, _ error) {
	region := s.region()
	if !regionPattern.MatchString(region.value) {
		return e, fmt.Errorf("%s must be the name of a region, such as us-east-1", region.name)
	} else if region.value != "aws-global" {
		e.region = region.value
	}
	given, err := s.endpointOf("s3")
	if err == nil && given.value == "" {
		err = s.checkAmazonIsMeant()
	}
	if err != nil {
		return e, err
	}
	e.base, err = url.Parse(cmp.Or(given.value, "https://"+globalHost))
	if err != nil || e.base.Scheme != "http" && e.base.Scheme != "https" || e.base.Host == "" ||
		strings.ContainsAny(given.value, "@?#") || strings.Trim(e.base.Path, "/") != "" {
		return e, fmt.Errorf("the S3 endpoint (%s) must have the form https://host or http://host:port, without credentials or a path", given.name)
	}
	if e.base.Hostname() == globalHost {
		if e.base.Host, e.dualStack, err = s.amazonHost(e.region); err != nil {
			return e, err
		}
	}
	e.keepHost()
	return e, nil
}

// amazonHost returns the host of a region, which may be unknown.
func (s *settings) amazonHost(region string) (host string, dualStack bool, _ error) {
	v, err := s.variant()
	if err != nil {
		return "", false, err
	}
	accelerate, err := s.get("", "s3.use_accelerate_endpoint").isTrue()
	if err != nil {
		return "", false, err
	}
	service, stack, domain := "s3", "", "amazonaws.com"
	if v.dualStack {
		stack = ".dualstack"
	}
	switch {
	case v.fips && (accelerate || region == ""):
		return "", false, errors.New("a FIPS endpoint needs AWS_REGION, and cannot be accelerated")
	case v.fips:
		service = "s3-fips"
	case accelerate:
		return "s3-accelerate" + stack + "." + domain, v.dualStack, nil
	case !amazonRegionPattern.MatchString(region):
		return globalHost, v.dualStack, nil
	}
	for start, other := range amazonDomains {
		if strings.HasPrefix(region, start) {
			domain = other
		}
	}
	return service + stack + "." + region + "." + domain, v.dualStack, nil
}

// keepHost completes the region, and keeps the client from choosing another host of Amazon. It would
// drop the dual stack, and take us-east-1 for a region that it does not know.
func (e *endpoint) keepHost() {
	host, own := e.base.Host, s3utils.GetRegionFromURL(*e.base)
	e.dualStack = e.dualStack || strings.Contains(host, ".dualstack.")
	switch {
	case !strings.Contains(host, ".amazonaws.com"):
		e.region = cmp.Or(e.region, "us-east-1") // Only Amazon is asked for the region of a bucket.
	case strings.HasPrefix(host, "s3-accelerate."):
		e.base.Host, e.host = globalHost, host
	case strings.HasPrefix(host, "s3.") && own != "" && (e.dualStack || cmp.Or(e.region, own) == own):
		e.host, e.region = host, own
	}
}
