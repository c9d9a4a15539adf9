package s3

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/s3"
	"github.com/hawser-kv/hawser/tests/support/s3server"
)

func (p place) file(content string) string {
	path := filepath.Join(p.TempDir(), "file")
	check(p, os.WriteFile(path, []byte(content), 0o600))
	return path
}

func (p place) dropKeys() {
	p.Setenv("AWS_ACCESS_KEY_ID", "")
	p.Setenv("AWS_SECRET_ACCESS_KEY", "")
}

func (p place) wantAccess() {
	p.Helper()
	must(p.location().Store.List(""))(p)
}

// issuer returns the URL of a server that hands out the test's keys, as STS and a container agent do.
func (p place) issuer() string {
	expiry := time.Now().Add(time.Hour).UTC().Format(time.RFC3339)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch action := r.FormValue("Action"); {
		case r.Header.Get("Authorization") == "agent-token":
			fmt.Fprintf(w, `{"AccessKeyId": %q, "SecretAccessKey": %q, "Expiration": %q}`, s3server.AccessKey, s3server.SecretKey, expiry)
		case r.FormValue("RoleArn") == "the-role" && (r.FormValue("WebIdentityToken") == "web-token" || strings.Contains(r.Header.Get("Authorization"), "=source-key/")):
			fmt.Fprintf(w, `<%sResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><%[1]sResult><Credentials><AccessKeyId>%s</AccessKeyId>`+
				`<SecretAccessKey>%s</SecretAccessKey><Expiration>%s</Expiration></Credentials></%[1]sResult></%[1]sResponse>`, action, s3server.AccessKey, s3server.SecretKey, expiry)
		default:
			s3server.Refuse(w, http.StatusForbidden, "AccessDenied", "unknown token")
		}
	}))
	p.Cleanup(server.Close)
	return server.URL
}

func TestConfiguration(t *testing.T) {
	runAll(t, s3server.Fake(t), map[string]func(place){
		"no-credentials": func(p place) {
			p.dropKeys()
			p.server.Intercept(p, func(_ http.ResponseWriter, r *http.Request, _ http.Handler) { p.Errorf("a request for %s", r.URL) })
			_, err := p.restore()
			wantError(p, err, archive.ErrDenied, "there are no credentials")
		},
		"profile": func(p place) {
			p.dropKeys()
			p.Setenv("AWS_REGION", "")
			p.Setenv("AWS_PROFILE", "work")
			p.Setenv("AWS_CONFIG_FILE", p.file("[default]\nregion = other\n[profile work]\nregion = moon-1\ns3 =\n  max_bandwidth = 1MB/s\n"))
			p.Setenv("AWS_SHARED_CREDENTIALS_FILE", p.file("[work]\naws_access_key_id = "+s3server.AccessKey+"\naws_secret_access_key = "+s3server.SecretKey))
			var signature atomic.Value
			p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				signature.Store(r.Header.Get("Authorization"))
				next.ServeHTTP(w, r)
			})
			if p.wantAccess(); !strings.Contains(signature.Load().(string), "/moon-1/s3/") {
				p.Errorf("signed with %s", signature.Load())
			}
		},
		"assumed-role": func(p place) {
			p.dropKeys()
			p.Setenv("AWS_ENDPOINT_URL_STS", p.issuer())
			p.Setenv("AWS_CONFIG_FILE", p.file("[default]\nrole_arn = the-role\nsource_profile = base\n[profile base]\naws_access_key_id = source-key\naws_secret_access_key = s\n"))
			p.wantAccess()
		},
		"process": func(p place) {
			p.dropKeys()
			keys := fmt.Sprintf(`{"Version": 1, "AccessKeyId": %q, "SecretAccessKey": %q}`, s3server.AccessKey, s3server.SecretKey)
			p.Setenv("AWS_CONFIG_FILE", p.file("[default]\ncredential_process = cat "+p.file(keys)))
			p.wantAccess()
		},
		"process-that-hangs": func(p place) {
			p.dropKeys()
			p.Setenv("AWS_CONFIG_FILE", p.file("[default]\ncredential_process = exec sleep 50 2>&-"))
			ctx, cancel := context.WithTimeout(p.Context(), 200*time.Millisecond)
			defer cancel()
			store, result := must(new(s3.Opener).Open(ctx, p.url))(p), make(chan error, 1)
			go func() {
				_, err := store.List("")
				result <- err
			}()
			select {
			case err := <-result:
				wantError(p, err, context.DeadlineExceeded, "")
			case <-time.After(40 * time.Second):
				p.Error("the command outlasts its context")
			}
		},
		"web-identity": func(p place) {
			p.dropKeys()
			p.Setenv("AWS_ENDPOINT_URL_STS", p.issuer())
			p.Setenv("AWS_ROLE_ARN", "the-role")
			p.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", p.file("web-token"))
			p.wantAccess()
			p.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", p.file("expired"))
			_, err := p.restore()
			wantError(p, err, archive.ErrDenied, "no credentials from AWS_WEB_IDENTITY_TOKEN_FILE")
		},
		"container": func(p place) {
			p.dropKeys()
			p.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", p.issuer())
			p.Setenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", p.file("agent-token"))
			p.wantAccess()
		},
		"private-ca": func(p place) {
			secure := httptest.NewUnstartedServer(p.server)
			secure.Config.ErrorLog = log.New(io.Discard, "", 0)
			secure.StartTLS()
			defer secure.Close()
			p.Setenv("AWS_ENDPOINT_URL_S3", secure.URL)
			_, err := p.restore()
			wantError(p, err, nil, "set AWS_CA_BUNDLE")
			p.Setenv("AWS_CA_BUNDLE", p.file(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}))))
			d := p.lock()
			must(write(d, nil, 2, 0))(p)
			check(p, d.Close())
			p.wantVersions(1)
			p.Setenv("AWS_ENDPOINT_URL_S3", strings.Replace(p.server.Endpoint, "http:", "https:", 1))
			if _, err := p.restore(); err == nil || errors.Is(err, archive.ErrUnavailable) {
				p.Errorf("TLS to a server without it: %v", err)
			}
		},
		"invalid": func(p place) {
			for _, c := range [][3]string{
				{"AWS_ENDPOINT_URL_S3", strings.Replace(p.server.Endpoint, "//", "//id:"+s3server.SecretKey+"@", 1), "without credentials"},
				{"AWS_ENDPOINT_URL_S3", strings.TrimPrefix(p.server.Endpoint, "http://"), "must have the form"},
				{"AWS_SECRET_ACCESS_KEY", "", "set both"},
				{"AWS_PROFILE", "absent", "absent"},
				{"AWS_SHARED_CREDENTIALS_FILE", p.file("\ufeff[default]\n" + s3server.SecretKey), "byte order mark"},
				{"AWS_CA_BUNDLE", p.file("text"), "CA bundle"},
				{"AWS_MAX_ATTEMPTS", "many", "AWS_MAX_ATTEMPTS"},
				{"AWS_S3_FORCE_PATH_STYLE", "perhaps", "true or false"},
			} {
				p.Run(c[0], func(t *testing.T) {
					t.Setenv(c[0], c[1])
					_, err := new(s3.Opener).Open(t.Context(), p.url)
					wantError(t, err, nil, c[2])
				})
			}
		},
	})
}
