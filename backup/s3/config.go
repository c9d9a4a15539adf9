package s3

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"
)

// configure creates the client. wrap, unless nil, replaces its transport in tests.
func (s *store) configure(wrap func(http.RoundTripper) http.RoundTripper) error {
	c, err := loadSettings()
	if err != nil {
		return err
	}
	e, err := c.s3Endpoint()
	if err != nil {
		return err
	}
	s.endpoint = e.String()
	// This package retries, because it must know about requests whose answer was lost.
	opts := &minio.Options{MaxRetries: 1, Region: e.region, Secure: e.base.Scheme == "https"}
	if opts.BucketLookup, err = c.bucketLookup(); err != nil {
		return err
	}
	if version := c.get("", "s3.signature_version"); !slices.Contains([]string{"", "s3v4", "v4"}, version.value) {
		return fmt.Errorf("%s is not supported; only s3v4 is", version.name)
	}
	if attempts := c.get("AWS_MAX_ATTEMPTS", "max_attempts"); attempts.value != "" {
		if s.attempts, err = strconv.Atoi(attempts.value); err != nil || s.attempts < 1 {
			return fmt.Errorf("%s must be a number above zero", attempts.name)
		}
	}
	if s.parts, err = c.partSizes(); err != nil {
		return err
	}
	if s.encryption, err = c.encryption(); err != nil {
		return err
	}
	lifetime := context.Background()
	if s.opener != nil && s.opener.Lifetime != nil {
		lifetime = s.opener.Lifetime
	}
	transport, err := newTransport(lifetime, c.get("AWS_CA_BUNDLE", "ca_bundle"))
	if err != nil {
		return err
	} else if wrap != nil {
		transport = wrap(transport)
	}
	if s.credentials, err = findCredentials(c, e.region, transport); err != nil {
		return err
	}
	opts.Creds, opts.Transport = s.credentials.cached(), checkedTransport{transport, s.bucket}
	if s.client, err = minio.NewCore(e.base.Host, opts); err != nil {
		return fmt.Errorf("the S3 endpoint (AWS_ENDPOINT_URL_S3): %w", err)
	}
	s.client.SetS3EnableDualstack(e.dualStack)
	// The client uses this host as it is, but not for a bucket with a dot.
	if e.host != "" && (!strings.Contains(s.bucket, ".") || e.host != e.base.Host) {
		s.client.SetS3TransferAccelerate(e.host)
	}
	return nil
}

func (s *settings) bucketLookup() (minio.BucketLookupType, error) {
	if force := s.get("AWS_S3_FORCE_PATH_STYLE"); force.value != "" {
		if path, err := force.isTrue(); path || err != nil {
			return minio.BucketLookupPath, err
		}
		return minio.BucketLookupDNS, nil
	}
	switch style := s.get("", "s3.addressing_style"); strings.ToLower(style.value) {
	case "", "auto":
		return minio.BucketLookupAuto, nil
	case "path":
		return minio.BucketLookupPath, nil
	case "virtual":
		return minio.BucketLookupDNS, nil
	default:
		return 0, fmt.Errorf("%s must be path, virtual or auto", style.name)
	}
}

// decimalUnitPattern matches the units that the AWS CLI takes for binary ones.
var decimalUnitPattern = regexp.MustCompile(`(?i)([kmgt])b?$`)

func (s *settings) partSizes() (partSizes, error) {
	given := s.get("AWS_S3_PART_SIZE", "s3.multipart_chunksize")
	if given.value == "" {
		return partSizes{first: defaultPartBytes}, nil
	}
	size, err := humanize.ParseBytes(decimalUnitPattern.ReplaceAllString(given.value, "${1}iB"))
	switch {
	case err == nil && given.name != "AWS_S3_PART_SIZE":
		// The AWS CLI adjusts it too. It reads its parts from files, and here they are in memory.
		return partSizes{first: int(min(max(size, minPartBytes), 64<<20))}, nil
	case err != nil || size < minPartBytes || size > 1<<30:
		return partSizes{}, fmt.Errorf("%s must be a size from 5MiB, which is S3's minimum, to 1GiB", given.name)
	}
	return partSizes{first: int(size), fixed: true}, nil
}

// encryption returns the headers that ask the server to encrypt an object.
func (s *settings) encryption() (headers, error) {
	method, key := s.get("AWS_S3_SSE", "s3.sse"), s.get("AWS_S3_SSE_KMS_KEY_ID", "s3.sse_kms_key_id")
	name := strings.ToLower(method.value)
	if key.value != "" {
		name = cmp.Or(name, "aws:kms")
	}
	switch {
	case name == "":
		return nil, nil
	case name == "aes256" && key.value == "":
		return headers{encrypt.SseGenericHeader: "AES256"}, nil
	case name != "aws:kms" && name != "aws:kms:dsse":
		return nil, fmt.Errorf("%s must be aws:kms, aws:kms:dsse or, without a KMS key, AES256", method.name)
	case key.value == "":
		return headers{encrypt.SseGenericHeader: name}, nil
	case !isToken(key.value):
		return nil, fmt.Errorf("%s must be the ID, ARN or alias of a key", key.name)
	}
	return headers{encrypt.SseGenericHeader: name, encrypt.SseKmsKeyID: key.value}, nil
}

// isToken reports whether a text has only visible ASCII characters, and so fits in a header.
func isToken(text string) bool {
	return !strings.ContainsFunc(text, func(c rune) bool { return c <= ' ' || c > '~' })
}
