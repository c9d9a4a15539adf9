package s3

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/hawser-kv/hawser/backup/archive"
)

const (
	// metadataTimeout keeps the wait short on a machine that has no instance metadata.
	metadataTimeout = 3 * time.Second
	// maxRoleChain ends a cycle of source profiles.
	maxRoleChain = 5

	instanceOrigin  = "instance metadata"
	credentialsHint = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, AWS_PROFILE or a role"
)

// credentialSource is the one source of credentials in use.
type credentialSource struct {
	credentials.Provider
	origin string
	// last is nil until the source has worked.
	last atomic.Pointer[credentials.Value]
}

// findCredentials takes the first source that is configured. If that fails, it does not try the next,
// which would act under another identity.
func findCredentials(name string, p profile, region string) (*credentialSource, error) {
	id, secret := os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	// The services of a host are never reached through a proxy.
	local := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: metadataTimeout}
	switch {
	case (id == "") != (secret == ""):
		return nil, fmt.Errorf("%w: set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither", archive.ErrDenied)
	case id != "":
		value := credentials.Value{AccessKeyID: id, SecretAccessKey: secret, SessionToken: os.Getenv("AWS_SESSION_TOKEN"), SignerType: credentials.SignatureV4}
		return &credentialSource{Provider: &credentials.Static{Value: value}, origin: "AWS_ACCESS_KEY_ID"}, nil
	case os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		return &credentialSource{Provider: &credentials.IAM{Endpoint: stsEndpoint(region)}, origin: "AWS_WEB_IDENTITY_TOKEN_FILE"}, nil
	case cmp.Or(p["role_arn"], p["aws_access_key_id"], p["credential_process"], p["sso_role_name"]) != "":
		provider, err := profileProvider(name, p, region, 0)
		return &credentialSource{Provider: provider, origin: fmt.Sprintf("profile %q", name)}, err
	case cmp.Or(os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"), os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")) != "":
		return &credentialSource{Provider: &credentials.IAM{Client: local}, origin: "the container's role"}, nil
	case strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		return nil, fmt.Errorf("%w: there are no credentials; %s", archive.ErrDenied, credentialsHint)
	}
	endpoint := strings.TrimSuffix(os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "/")
	return &credentialSource{Provider: &credentials.IAM{Client: local, Endpoint: endpoint}, origin: instanceOrigin}, nil
}

func stsEndpoint(region string) string {
	if endpoint := cmp.Or(os.Getenv("AWS_ENDPOINT_URL_STS"), os.Getenv("AWS_ENDPOINT_URL")); endpoint != "" {
		return endpoint
	} else if strings.HasPrefix(region, "cn-") {
		return "https://sts." + region + ".amazonaws.com.cn"
	}
	return "https://sts." + cmp.Or(region, "us-east-1") + ".amazonaws.com"
}

func profileProvider(name string, p profile, region string, depth int) (credentials.Provider, error) {
	var source credentials.Provider = &credentials.FileAWSCredentials{Profile: name}
	if command := strings.Fields(p["credential_process"]); len(command) > 0 && cmp.Or(p["aws_access_key_id"], p["sso_role_name"]) == "" {
		source = &process{command: command}
	}
	switch parent := p["source_profile"]; {
	case p["role_arn"] == "":
		return source, nil
	case p["web_identity_token_file"] != "":
		web := &credentials.IAM{Endpoint: stsEndpoint(region)}
		web.EKSIdentity.TokenFile, web.EKSIdentity.RoleARN, web.EKSIdentity.RoleSessionName = p["web_identity_token_file"], p["role_arn"], p["role_session_name"]
		return web, nil
	case parent == "" || depth == maxRoleChain:
		return nil, fmt.Errorf("%w: the role of profile %q needs web_identity_token_file, or a source_profile that has credentials", archive.ErrDenied, name)
	case parent != name:
		settings, err := readProfile(parent)
		if err == nil {
			source, err = profileProvider(parent, settings, region, depth+1)
		}
		if err != nil {
			return nil, err
		}
	}
	return &assumedRole{source: source, STSAssumeRole: credentials.STSAssumeRole{STSEndpoint: stsEndpoint(region), Options: credentials.STSAssumeRoleOptions{
		RoleARN: p["role_arn"], RoleSessionName: cmp.Or(p["role_session_name"], "hawser"), ExternalID: p["external_id"], Location: cmp.Or(region, "us-east-1"),
	}}}, nil
}

// assumedRole signs each renewal with the current credentials of its source.
type assumedRole struct {
	credentials.STSAssumeRole
	source credentials.Provider
}

func (a *assumedRole) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := a.source.RetrieveWithCredContext(cc)
	if err != nil {
		return v, err
	}
	a.Options.AccessKey, a.Options.SecretKey, a.Options.SessionToken = v.AccessKeyID, v.SecretAccessKey, v.SessionToken
	return a.STSAssumeRole.RetrieveWithCredContext(cc)
}

// credentialError is the failure of a source. Its kind is ErrDenied or ErrUnavailable.
type credentialError struct {
	kind error
	text string
}

func (e *credentialError) Error() string { return e.text }

func (s *credentialSource) cached() *credentials.Credentials { return credentials.New(s) }

func (s *credentialSource) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := s.Provider.RetrieveWithCredContext(cc)
	if err == nil && (v.AccessKeyID == "" || v.SecretAccessKey == "") {
		err = errors.New("it has no keys")
	}
	if err == nil {
		s.last.Store(&v)
		return v, nil
	}
	failed := &credentialError{archive.ErrDenied, fmt.Sprintf("no credentials from %s: %v", s.origin, err)}
	if unreachable := new(url.Error); s.last.Load() != nil || s.origin != instanceOrigin && errors.As(err, &unreachable) {
		failed.kind = archive.ErrUnavailable
	} else if s.origin == instanceOrigin {
		failed.text += "; " + credentialsHint
	}
	return v, failed
}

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
