package s3

import (
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// recorder takes the place of the network for every client of the SDK, so these tests can name any host.
type recorder struct{ last *http.Request }

func (*recorder) ID() string { return "recorder" }

func (r *recorder) HandleDeserialize(ctx context.Context, in middleware.DeserializeInput, _ middleware.DeserializeHandler) (
	out middleware.DeserializeOutput, _ middleware.Metadata, _ error,
) {
	if r.last = in.Request.(*smithyhttp.Request).Build(ctx); r.last.Method != http.MethodHead || strings.Contains(r.last.URL.Host, "unreachable") {
		return out, middleware.Metadata{}, &smithyhttp.RequestSendError{Err: errors.New("not sent")}
	}
	moved := &http.Response{StatusCode: http.StatusMovedPermanently, Header: http.Header{"X-Amz-Bucket-Region": {"eu-west-2"}}, Body: http.NoBody}
	out.RawResponse = &smithyhttp.Response{Response: moved}
	return out, middleware.Metadata{}, nil
}

func (r *recorder) install(stack *middleware.Stack) error {
	return stack.Deserialize.Add(r, middleware.After)
}

// setup is the variables, as NAME=value, and the content of the two files.
type setup struct {
	env                 []string
	config, credentials string
	bucket              string
}

// request returns the store, and the last request of a listing.
func (c setup) request(t *testing.T) (*store, *http.Request, error) {
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
			_ = os.Unsetenv(name)
		}
	}
	pairs := []string{"AWS_EC2_METADATA_DISABLED=true", "AWS_MAX_ATTEMPTS=1"}
	if c.credentials == "" {
		c.credentials = "[default]\n" + keys + "[b]\n" + keys
	}
	for variable, content := range map[string]string{"AWS_CONFIG_FILE": c.config, "AWS_SHARED_CREDENTIALS_FILE": c.credentials} {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		pairs = append(pairs, variable+"="+path)
	}
	for _, pair := range append(pairs, c.env...) {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv(name, value)
	}
	s, r := &store{ctx: t.Context(), bucket: "bucket" + c.bucket, opener: new(Opener)}, new(recorder)
	if err := s.configure(config.WithAPIOptions([]func(*middleware.Stack) error{r.install})); err != nil {
		return nil, nil, err
	}
	if _, err := s.List(""); r.last == nil {
		return nil, nil, err
	}
	return s, r.last, nil
}

const keys = "aws_access_key_id = id\naws_secret_access_key = secret\n"

func TestEndpoints(t *testing.T) {
	const own, url, refused = "store.test/bucket us-east-1", "https://store.test", "does not give the S3 endpoint"
	region, b := "AWS_REGION=eu-west-1", []string{"AWS_PROFILE=b"}
	home := t.TempDir() // its config cannot be read, even by root
	if err := os.MkdirAll(filepath.Join(home, ".aws", "config"), 0o700); err != nil {
		t.Fatal(err)
	}
	defer func(files []string) { config.DefaultSharedConfigFiles = files }(config.DefaultSharedConfigFiles)
	config.DefaultSharedConfigFiles = []string{filepath.Join(home, ".aws", "config")}
	for name, c := range map[string]struct {
		setup
		// want is the host, the path and the signed region, or a part of the error.
		want string
	}{
		"capitals":         {setup{config: "[default]\nENDPOINT_URL=" + url}, own},
		"quoted profile":   {setup{env: b, config: `[profile "b"]` + "\nendpoint_url = " + url}, refused},
		"spaced profile":   {setup{env: b, config: "[ profile \t b ] ; note\n  endpoint_url: " + url + " # note"}, own},
		"default profile":  {setup{env: []string{"AWS_DEFAULT_PROFILE=b"}, config: "[profile b]\nendpoint_url=" + url}, own},
		"windows":          {setup{config: "\ufeff[profile default]\r\nendpoint_url = " + url + "\r\n"}, "byte order mark"},
		"crlf":             {setup{config: "[profile default]\r\nendpoint_url = " + url + "\r\n"}, own},
		"utf-16":           {setup{config: "\xff\xfe[\x00"}, "byte order mark"},
		"other profile":    {setup{env: []string{region}, config: "[profile b]\nendpoint_url = " + url + "\n[services default]\ns3 =\n endpoint_url = " + url}, "bucket.s3.eu-west-1.amazonaws.com/ eu-west-1"},
		"similar profile":  {setup{env: b, config: "[profile B]\ns3 =\n endpoint_url = " + url}, refused},
		"missing profile":  {setup{env: []string{"AWS_DEFAULT_PROFILE=c"}}, "no profile"},
		"amazon by name":   {setup{env: []string{region, "AWS_ENDPOINT_URL_S3=https://s3.amazonaws.com", "AWS_ENDPOINT_URL=" + url}}, "bucket.s3.eu-west-1.amazonaws.com/ eu-west-1"},
		"fips elsewhere":   {setup{env: []string{"AWS_ENDPOINT_URL=" + url, "AWS_USE_FIPS_ENDPOINT=true"}}, own},
		"invalid region":   {setup{env: []string{"AWS_ENDPOINT_URL=" + url, "AWS_REGION=a/b", "AWS_MAX_ATTEMPTS="}}, "region"},
		"services":         {setup{config: "[default]\nservices = x\nendpoint_url = https://other.test\n[services x]\ns3 =\n  endpoint_url = " + url}, own},
		"nested":           {setup{config: "[default]\ns3 =\n  endpoint_url = " + url + "\n  addressing_style = virtual\nregion = r1"}, "bucket.store.test/ r1"},
		"blanks":           {setup{env: []string{"AWS_ENDPOINT_URL= " + url + "\n", "AWS_REGION=us-east-1\r\n"}}, own},
		"ignored":          {setup{env: []string{region, "AWS_ENDPOINT_URL=" + url, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true"}}, "bucket.s3.eu-west-1.amazonaws.com/ eu-west-1"},
		"no region":        {setup{}, "bucket.s3.eu-west-2.amazonaws.com/ eu-west-2"},
		"new region":       {setup{env: []string{"AWS_REGION=xx-north-9"}}, "bucket.s3.xx-north-9.amazonaws.com/ xx-north-9"},
		"china":            {setup{env: []string{"AWS_REGION=cn-north-1"}}, "bucket.s3.cn-north-1.amazonaws.com.cn/ cn-north-1"},
		"dual stack":       {setup{env: []string{"AWS_ENDPOINT_URL=https://s3.dualstack.eu-west-2.amazonaws.com"}}, "bucket.s3.dualstack.eu-west-2.amazonaws.com/ eu-west-2"},
		"dual stack, dot":  {setup{env: []string{"AWS_USE_DUALSTACK_ENDPOINT=true", region}, bucket: ".a"}, "s3.dualstack.eu-west-1.amazonaws.com/bucket.a eu-west-1"},
		"fips":             {setup{config: "[default]\nregion=us-east-2\nuse_fips_endpoint=True"}, "bucket.s3-fips.us-east-2.amazonaws.com/ us-east-2"},
		"accelerated":      {setup{env: []string{region}, config: "[default]\ns3 =\n use_accelerate_endpoint = true"}, "bucket.s3-accelerate.amazonaws.com/ eu-west-1"},
		"missing services": {setup{config: "[default]\nservices = x"}, "no such section"},
		"flat services":    {setup{config: "[default]\nservices = x\n[services x]\ns3 =\nendpoint_url = " + url}, refused},
		"misspelled key":   {setup{config: "[default]\nendpoint-url = " + url}, refused},
		"other variable":   {setup{env: []string{"AWS_S3_ENDPOINT=" + url}}, "AWS_S3_ENDPOINT is set"},
		"blank variable":   {setup{env: []string{"AWS_ENDPOINT_URL=\n"}}, "AWS_ENDPOINT_URL is set"},
		"foreign region":   {setup{env: []string{"AWS_REGION=auto"}}, "not a region of Amazon; set AWS_ENDPOINT_URL_S3,"},
		"missing file":     {setup{env: []string{"AWS_CONFIG_FILE=" + filepath.Join(t.TempDir(), "absent")}}, "may name an endpoint"},
		"unreadable file":  {setup{env: []string{"AWS_CONFIG_FILE="}}, "may name an endpoint"},
		"unneeded file":    {setup{env: []string{"AWS_CONFIG_FILE=", "AWS_ENDPOINT_URL=" + url}}, own},
		"no section":       {setup{config: "endpoint_url = " + url}, refused},
		"capital section":  {setup{config: "[Default]\nendpoint_url = " + url}, refused},
		"mfa":              {setup{config: "[default]\nrole_arn = r\nsource_profile = b\nmfa_serial = m"}, "MFA"},
		"small parts":      {setup{env: []string{"AWS_S3_PART_SIZE=1MiB"}}, "from 5MiB"},
		"unknown sse":      {setup{env: []string{"AWS_S3_SSE=true"}}, "must be aws:kms"},
	} {
		t.Run(name, func(t *testing.T) {
			_, r, err := c.request(t)
			if err != nil && !strings.Contains(err.Error(), c.want) {
				t.Fatalf("got %v, want %q", err, c.want)
			} else if err == nil {
				if got := r.URL.Host + r.URL.Path + " " + strings.Split(r.Header.Get("Authorization"), "/")[2]; got != c.want {
					t.Errorf("got %q, want %q", got, c.want)
				}
			}
		})
	}
}

func TestSecretsArriveWhole(t *testing.T) {
	const secret = "a#b;c=d:e/+"
	for name, c := range map[string]setup{
		"plain":     {credentials: "[default]\nAWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=" + secret},
		"comment":   {credentials: "[default]\naws_access_key_id = id\t; note\naws_secret_access_key = " + secret + " # note"},
		"quoted":    {credentials: "[default]\naws_access_key_id = 'id '\naws_secret_access_key = \"" + secret + "\""},
		"variables": {env: []string{"AWS_ACCESS_KEY_ID=id\n", "AWS_SECRET_ACCESS_KEY= " + secret + "\r\n", "AWS_SESSION_TOKEN=\n"}},
		"process":   {credentials: `[default]` + "\n" + `credential_process = echo '{"Version": 1, "AccessKeyId": "id ", "SecretAccessKey": "` + secret + `"}'`},
	} {
		t.Run(name, func(t *testing.T) {
			s, _, err := c.request(t)
			if err != nil {
				t.Fatal(err)
			}
			if got := s.credentials.last.Load(); !slices.Equal([]string{got.AccessKeyID, got.SecretAccessKey, got.SessionToken}, []string{"id", secret, ""}) {
				t.Errorf("got %q, %q and %q", got.AccessKeyID, got.SecretAccessKey, got.SessionToken)
			}
		})
	}
	_, _, err := setup{env: []string{"AWS_ACCESS_KEY_ID=i\nd", "AWS_SECRET_ACCESS_KEY=" + secret}}.request(t)
	if err == nil || !strings.Contains(err.Error(), "line break") {
		t.Errorf("a key of two lines: %v", err)
	}
}

func TestSkippedKeysDoNotGiveAnotherIdentity(t *testing.T) {
	for name, c := range map[string]setup{
		"half of the variables": {env: []string{"AWS_ACCESS_KEY_ID=other"}},
		"half of a profile":     {credentials: "[default]\naws_access_key_id = id"},
		"capital section":       {credentials: "[Default]\n" + keys},
		"no section":            {credentials: keys},
	} {
		t.Run(name, func(t *testing.T) {
			if _, _, err := c.request(t); err == nil || !strings.Contains(err.Error(), "both") && !strings.Contains(err.Error(), "partial") {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestOutputOfACredentialProcessIsNotQuoted(t *testing.T) {
	_, _, err := setup{credentials: "[default]\ncredential_process = echo top-secret"}.request(t)
	if !errors.Is(err, archive.ErrDenied) || strings.Contains(err.Error(), "top-secret") {
		t.Errorf("got %v", err)
	}
}

// The endpoint for all services is an object store. It may issue credentials, but has no use for a token of SSO.
func TestTokensGoToTheirOwnService(t *testing.T) {
	home := t.TempDir()
	cache := filepath.Join(home, ".aws", "sso", "cache")
	token := filepath.Join(cache, fmt.Sprintf("%x.json", sha1.Sum([]byte("work"))))
	if err := errors.Join(os.MkdirAll(cache, 0o700), os.WriteFile(token, []byte(`{"accessToken": "t", "expiresAt": "2200-01-01T00:00:00Z"}`), 0o600)); err != nil {
		t.Fatal(err)
	}
	const own, none = "127.0.0.1:1", "[none]"
	all, web := "AWS_ENDPOINT_URL=http://"+own, []string{"AWS_ROLE_ARN=r", "AWS_WEB_IDENTITY_TOKEN_FILE=" + token}
	for name, c := range map[string]struct {
		setup
		own bool
	}{
		"web identity":   {setup{env: append(web, all)}, true},
		"in the profile": {setup{env: web, config: "[default]\nendpoint_url = http://" + own}, true},
		"nested":         {setup{env: web, config: "[default]\nsts =\n endpoint_url = http://" + own}, true},
		"only for S3":    {setup{env: append(web, "AWS_ENDPOINT_URL_S3=http://"+own)}, false},
		"own service":    {setup{env: append(web, all, "AWS_ENDPOINT_URL_STS=http://127.0.0.1:2")}, false},
		"role":           {setup{env: []string{all}, config: "[default]\nrole_arn = r\nsource_profile = b"}, true},
		"sso": {setup{env: []string{all, "HOME=" + home}, credentials: none, config: "[default]\nsso_session = work\nsso_account_id = 1\nsso_role_name = r\n" +
			"[sso-session work]\nsso_region = us-east-1\nsso_start_url = http://127.0.0.1:2"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			if _, r, err := c.request(t); err != nil {
				t.Fatal(err)
			} else if r.URL.Query().Has("list-type") || (r.URL.Host == own) != c.own {
				t.Errorf("the request is for %s", r.URL)
			}
		})
	}
}

func TestOutageInTheSearchForTheRegion(t *testing.T) {
	s, r, err := setup{bucket: "-unreachable"}.request(t)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.List(""); r.Method != http.MethodHead || !errors.Is(err, archive.ErrUnavailable) {
		t.Errorf("after %s: %v", r.Method, err)
	}
}

func TestAnOutageIsRetriedForThirtySeconds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		began := time.Now()
		s, _, err := setup{env: []string{"AWS_ENDPOINT_URL=http://127.0.0.1:1", "AWS_MAX_ATTEMPTS="}}.request(t)
		if err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took < patience || took > patience+maxPause {
			t.Errorf("gave up after %v", took)
		}
		began = time.Now()
		if _, err := s.List(""); !errors.Is(err, archive.ErrUnavailable) || time.Since(began) < patience {
			t.Errorf("the next request, after %v: %v", time.Since(began), err)
		}
	})
}

func TestEncryptionOfTheProfile(t *testing.T) {
	s, _, err := setup{config: "[default]\nendpoint_url = http://127.0.0.1:1\ns3 = # note\n  sse_kms_key_id = alias/k # note"}.request(t)
	if err != nil {
		t.Fatal(err)
	} else if e := s.encryption; e.method != "aws:kms" || e.kmsKey == nil || *e.kmsKey != "alias/k" {
		t.Errorf("got %+v", e)
	}
}
