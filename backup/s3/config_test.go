package s3

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// recorder is a transport that sends nothing, so these tests can name Amazon's hosts.
type recorder struct{ first *http.Request }

func (r *recorder) RoundTrip(request *http.Request) (*http.Response, error) {
	if r.first == nil {
		r.first = request
	}
	return nil, errors.New("not sent")
}

// setup is the variables, as NAME=value, and the content of the two files.
type setup struct {
	env                 []string
	config, credentials string
	bucket              string
}

// request returns the store, and the first request of a listing.
func (c setup) request(t *testing.T) (*store, *http.Request, error) {
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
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
	s, r := &store{ctx: t.Context(), bucket: "bucket" + c.bucket}, new(recorder)
	if err := s.configure(func(http.RoundTripper) http.RoundTripper { return r }); err != nil {
		return nil, nil, err
	}
	if _, err := s.List(); r.first == nil {
		return nil, nil, err
	}
	return s, r.first, nil
}

const keys = "aws_access_key_id = id\naws_secret_access_key = secret\n"

func TestEndpoints(t *testing.T) {
	const own, url = "store.test/bucket/ us-east-1", "https://store.test"
	region, b := "AWS_REGION=eu-west-1", []string{"AWS_PROFILE=b\n"}
	home := t.TempDir() // its config cannot be read, even by root
	if err := os.MkdirAll(filepath.Join(home, ".aws", "config"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		setup
		// want is the host, the path and the signed region, or a part of the error.
		want string
	}{
		"capitals":         {setup{config: "[default]\nENDPOINT_URL=" + url}, own},
		"quoted profile":   {setup{env: b, config: `[profile "b"]` + "\nendpoint_url = " + url}, own},
		"spaced profile":   {setup{env: b, config: "[ profile \t b ] ; note\n  endpoint_url: '" + url + "' # note"}, own},
		"default profile":  {setup{env: []string{"AWS_DEFAULT_PROFILE=b"}, config: "[profile b]\nendpoint_url=" + url}, own},
		"windows":          {setup{config: "\ufeff[profile default]\r\nendpoint_url = " + url + "\r\n"}, own},
		"services":         {setup{config: "[default]\nservices = x\nendpoint_url = https://other.test\n[services x]\ns3 =\n  endpoint_url = " + url}, own},
		"nested":           {setup{config: "[default]\ns3 =\n  endpoint_url = " + url + "\n  addressing_style = virtual\nregion = r1"}, "bucket.store.test/ r1"},
		"blanks":           {setup{env: []string{"AWS_ENDPOINT_URL= " + url + "\n", "AWS_REGION=us-east-1\r\n"}}, own},
		"ignored":          {setup{env: []string{region, "AWS_ENDPOINT_URL=" + url, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true"}}, "bucket.s3.eu-west-1.amazonaws.com/ eu-west-1"},
		"no region":        {setup{}, "bucket.s3.amazonaws.com/ us-east-1"},
		"new region":       {setup{env: []string{"AWS_REGION=xx-north-9"}}, "bucket.s3.xx-north-9.amazonaws.com/ xx-north-9"},
		"china":            {setup{env: []string{"AWS_REGION=cn-north-1"}}, "bucket.s3.cn-north-1.amazonaws.com.cn/ cn-north-1"},
		"dual stack":       {setup{env: []string{"AWS_ENDPOINT_URL=https://s3.dualstack.eu-west-2.amazonaws.com", region}}, "bucket.s3.dualstack.eu-west-2.amazonaws.com/ eu-west-2"},
		"dual stack, dot":  {setup{env: []string{"AWS_USE_DUALSTACK_ENDPOINT=true", region}, bucket: ".a"}, "s3.dualstack.eu-west-1.amazonaws.com/bucket.a/ eu-west-1"},
		"fips":             {setup{config: "[default]\nregion=us-east-2\nuse_fips_endpoint=True"}, "bucket.s3-fips.us-east-2.amazonaws.com/ us-east-2"},
		"accelerated":      {setup{env: []string{region}, config: "[default]\ns3 =\n use_accelerate_endpoint = true"}, "bucket.s3-accelerate.amazonaws.com/ eu-west-1"},
		"missing services": {setup{config: "[default]\nservices = x"}, "no such section"},
		"flat services":    {setup{config: "[default]\nservices = x\n[services x]\ns3 =\nendpoint_url = " + url}, "does not give the S3 endpoint"},
		"misspelled key":   {setup{config: "[default]\nendpoint-url = " + url}, "does not give the S3 endpoint"},
		"other variable":   {setup{env: []string{"AWS_S3_ENDPOINT=" + url}}, "AWS_S3_ENDPOINT is set"},
		"blank variable":   {setup{env: []string{"AWS_ENDPOINT_URL=\n"}}, "AWS_ENDPOINT_URL is set"},
		"foreign region":   {setup{env: []string{"AWS_REGION=auto"}}, "not a region of Amazon; set AWS_ENDPOINT_URL_S3,"},
		"missing file":     {setup{env: []string{"AWS_CONFIG_FILE=" + filepath.Join(t.TempDir(), "absent")}}, "does not exist"},
		"unreadable file":  {setup{env: []string{"AWS_CONFIG_FILE=", "HOME=" + home}}, "make it readable"},
		"unneeded file":    {setup{env: []string{"AWS_CONFIG_FILE=", "HOME=" + home, "AWS_ENDPOINT_URL=" + url}}, own},
		"no section":       {setup{config: "endpoint_url = " + url}, "line 1"},
		"capital section":  {setup{config: "[Default]\nendpoint_url = " + url}, `name it "[profile default]"`},
		"old signature":    {setup{config: "[default]\ns3 =\n signature_version = s3"}, "not supported"},
		"mfa":              {setup{config: "[default]\nrole_arn = r\nsource_profile = b\nmfa_serial = m"}, "not supported"},
		"small parts":      {setup{env: []string{"AWS_S3_PART_SIZE=1MiB"}}, "from 5MiB"},
		"unknown sse":      {setup{env: []string{"AWS_S3_SSE=true"}}, "AWS_S3_SSE must be"},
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
	utf16 := "\xff\xfe" + strings.Join(strings.Split("[default]\r\naws_access_key_id=id\r\naws_secret_access_key="+secret, ""), "\x00") + "\x00"
	for name, c := range map[string]setup{
		"plain":     {credentials: "[default]\nAWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=" + secret},
		"comment":   {credentials: "[default]\naws_access_key_id = id\t; note\naws_secret_access_key = " + secret + " # note"},
		"quoted":    {credentials: "[default]\naws_access_key_id = 'id '\naws_secret_access_key = \"" + secret + "\"\u00a0"},
		"utf-16":    {credentials: utf16},
		"variables": {env: []string{"AWS_ACCESS_KEY_ID=id\n", "AWS_SECRET_ACCESS_KEY= " + secret + "\u200b\r\n", "AWS_SESSION_TOKEN=\n"}},
		"process":   {credentials: "[default]\ncredential_process = echo '{\"AccessKeyId\": \"id \",' \"\\\"SecretAccessKey\\\": \\\"" + secret + "\\\"}\" # note"},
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
