package s3

import (
	"context"
	"crypto/sha1"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/s3"
	"github.com/hawser-kv/hawser/tests/support/s3server"
)

// TestProviders gives the server the habits that users report of other object stores.
func TestProviders(t *testing.T) {
	runAll(t, s3server.Any(t), map[string]func(place){
		"bare-etags": bareETags, "no-right-condition": noRightCondition, "failed-release": failedRelease, "one-write-a-second": oneWriteASecond,
		"foreign-answers": foreignAnswers, "encryption-and-part-size": encryptionAndPartSize, "list-after": listAfter,
		"plain-requests": plainRequests, "redirection": redirection,
	})
}

func isLockWrite(r *http.Request) bool {
	return r.Method == http.MethodPut && path.Base(r.URL.Path) == ".lock"
}

// run is one short backup.
func (p place) run(revision int64) {
	p.Helper()
	d := must(p.location().Lock())(p)
	must(write(d, nil, revision, 0))(p)
	check(p, d.Close())
}

func bareETags(p place) {
	var quoted atomic.Int32
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.HasPrefix(r.Header.Get("If-Match"), `"`) {
			quoted.Add(1)
			s3server.Refuse(w, http.StatusPreconditionFailed, "PreconditionFailed", "")
			return
		}
		next.ServeHTTP(w, r)
	})
	p.run(2)
	p.run(3)
	if p.wantVersions(1); quoted.Load() != 1 {
		p.Errorf("%d writes had a quoted ETag", quoted.Load())
	}
	pausedWriter(place{p.T, p.server, p.prefix + "paused/", p.url + "/paused", p.raw})
}

func noRightCondition(p place) {
	for status, text := range map[int]string{http.StatusPreconditionFailed: "rejects If-Match", http.StatusNotImplemented: "must support conditional writes"} {
		p.remove(".lock")
		p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if r.Header.Get("If-Match") != "" {
				s3server.Refuse(w, status, "Refused", "")
				return
			}
			next.ServeHTTP(w, r)
		})
		for range 2 { // The second writer does not blame the first.
			_, err := p.location().Lock()
			wantError(p, err, nil, text)
		}
	}
}

func failedRelease(p place) {
	var failures atomic.Int32
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if isLockWrite(r) && failures.Add(-1) >= 0 {
			s3server.Refuse(w, http.StatusServiceUnavailable, "ServiceUnavailable", "")
			return
		}
		next.ServeHTTP(w, r)
	})
	var opener s3.Opener
	lock := func() *archive.Dir {
		return must(archive.Location{Store: must(opener.Open(p.Context(), p.url))(p)}.Lock())(p)
	}
	d := lock()
	failures.Store(2)
	check(p, d.Close())
	p.run(2)

	// After a longer outage, the same process need not wait for its own lock.
	d = lock()
	failures.Store(1000)
	wantError(p, d.Close(), archive.ErrUnavailable, "cannot release")
	failures.Store(0)
	d = lock()
	_, err := archive.Location{Store: must(opener.Open(p.Context(), p.url))(p)}.Lock()
	wantError(p, err, archive.ErrBusy, "")
	check(p, d.Close())
}

func oneWriteASecond(p place) {
	p.run(2) // It tests the server.
	p.Setenv("AWS_MAX_ATTEMPTS", "1")
	var mu sync.Mutex
	var last time.Time
	written := 0
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		mu.Lock()
		defer mu.Unlock()
		if isLockWrite(r) && time.Since(last) < time.Second {
			s3server.Refuse(w, http.StatusTooManyRequests, "TooManyRequests", "")
			return
		} else if isLockWrite(r) {
			last, written = time.Now(), written+1
		}
		next.ServeHTTP(w, r)
	})
	p.run(3)
	mu.Lock()
	defer mu.Unlock()
	if written != 2 {
		p.Errorf("a run wrote the lock %d times", written)
	}
}

func foreignAnswers(p place) {
	seed := datadir.Seed{AllowEmpty: true, Logger: zap.NewNop(), Open: func(context.Context) (archive.Location, error) { return p.location(), nil }}
	if chosen := must(seed.Choose(p.Context()))(p); chosen != nil {
		p.Fatalf("an empty location gave %s", chosen)
	}
	d := p.lock()
	for _, body := range []string{
		"<html><body>Sign in</body></html>", "<!doctype html><meta charset=utf-8><p>Console", `{"status": "ok"}`, "",
		"<ListAllMyBucketsResult><Buckets><Bucket><Name>backups</Name></Bucket></Buckets></ListAllMyBucketsResult>",
		"<ListBucketResult><Name>other</Name></ListBucketResult>",
		"<ListBucketResult><Contents><Key>elsewhere</Key></Contents></ListBucketResult>",
		"<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
	} {
		stop := p.server.Intercept(p, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { _, _ = io.WriteString(w, body) })
		_, err := seed.Choose(p.Context())
		wantError(p, err, archive.ErrUnavailable, "is not S3's")
		_, err = p.location().Lock()
		wantError(p, err, archive.ErrUnavailable, "is not S3's")
		stop()
	}
	// A backup must not count as written.
	stop := p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method != http.MethodPut {
			next.ServeHTTP(w, r)
		}
	})
	_, err := write(d, nil, 2, 0)
	wantError(p, err, archive.ErrUnavailable, "without an ETag")
	stop()
	for _, step := range []string{"uploads", "uploadId"} {
		stop := p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if r.Method != http.MethodPost || !r.URL.Query().Has(step) {
				next.ServeHTTP(w, r)
			}
		})
		_, err := write(d, nil, 2, 9)
		wantError(p, err, archive.ErrUnavailable, "is not S3's")
		stop()
	}
}

// plainRequests refuses what the SDK sends by default, and only Amazon is sure to take.
func plainRequests(p place) {
	secure := httptest.NewTLSServer(p.server) // The SDK sends trailers only over TLS.
	p.Cleanup(secure.Close)
	p.Setenv("AWS_ENDPOINT_URL_S3", secure.URL)
	p.Setenv("AWS_CA_BUNDLE", p.file(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}))))
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		text := strings.ToLower(fmt.Sprint(r.URL, r.Header))
		for _, word := range []string{"checksum", "trailer", "aws-chunked", "streaming-", "accept-encoding", "x-id=", "100-continue"} {
			if strings.Contains(text, word) {
				p.Errorf("%s %s has %s", r.Method, r.URL, word)
			}
		}
		if r.Method == http.MethodPut && r.Header.Get("Content-MD5") == "" {
			p.Errorf("the write of %s has no checksum", r.URL)
		}
		next.ServeHTTP(w, r)
	})
	d := p.lock()
	must(write(d, nil, 2, 0))(p)
	must(write(d, nil, 3, 9))(p)
	must(d.Prune(time.Now(), time.Now(), ""))(p)
	p.wantVersions(10)
}

func redirection(p place) {
	other := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { p.Errorf("another server got %s", r.URL) }))
	defer other.Close()
	d := p.lock()
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		http.Redirect(w, r, other.URL, http.StatusTemporaryRedirect)
	})
	_, err := write(d, nil, 2, 0)
	wantError(p, err, nil, "cannot")
}

func encryptionAndPartSize(p place) {
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		creates := r.Method == http.MethodPut && !r.URL.Query().Has("partNumber") || r.Method == http.MethodPost && r.URL.Query().Has("uploads")
		switch {
		case creates != (r.Header.Get("X-Amz-Server-Side-Encryption") == "AES256"):
			s3server.Refuse(w, http.StatusForbidden, "AccessDenied", "")
		case r.ContentLength > 5<<20:
			_, _ = io.Copy(io.Discard, r.Body)
			http.Error(w, "<html>Too large</html>", http.StatusRequestEntityTooLarge)
		default:
			next.ServeHTTP(w, r)
		}
	})
	_, err := p.location().Lock()
	wantError(p, err, archive.ErrDenied, "AWS_S3_SSE")
	p.Setenv("AWS_S3_SSE", "AES256")
	d := p.lock()
	_, err = write(d, nil, 2, 6)
	wantError(p, err, nil, "AWS_S3_PART_SIZE")
	check(p, d.Close())
	p.Setenv("AWS_S3_PART_SIZE", "5MiB")
	must(write(p.lock(), nil, 2, 6))(p)
	p.wantVersions(7)
}

func listAfter(p place) {
	d := p.lock()
	must(write(d, must(write(d, nil, 2, 0))(p), 3, 0))(p)
	newest := must(write(d, nil, 4, 0))(p).File
	var start atomic.Value
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		start.Store(r.URL.Query().Get("start-after"))
		next.ServeHTTP(w, r)
	})
	if got := must(p.location().Store.List(newest.Backup))(p); len(got) != 1 || got[0].Name != newest.Name() || start.Load() != p.prefix+newest.Backup {
		p.Errorf("listed %v after %q", got, start.Load())
	}
}

// flaky returns the URL of a proxy that answers its first request with an error.
func (p place) flaky(target string, status int, body string) string {
	var requests atomic.Int32
	proxy := httputil.NewSingleHostReverseProxy(must(url.Parse(target))(p))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) == 1 {
			http.Error(w, body, status)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	p.Cleanup(server.Close)
	return server.URL
}

func TestCredentialServices(t *testing.T) {
	const throttled = "<ErrorResponse><Error><Code>Throttling</Code></Error></ErrorResponse>"
	runAll(t, s3server.Fake(t), map[string]func(place){
		"sts-outage": func(p place) {
			p.dropKeys()
			p.Setenv("AWS_ROLE_ARN", "the-role")
			p.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", p.file("web-token"))
			for status, body := range map[int]string{http.StatusServiceUnavailable: "<html>", http.StatusBadRequest: throttled} {
				p.Setenv("AWS_ENDPOINT_URL_STS", p.flaky(p.issuer(), status, body))
				p.wantAccess()
			}
			p.Setenv("AWS_MAX_ATTEMPTS", "1")
			broken := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
			defer broken.Close()
			for _, endpoint := range []string{p.flaky(p.issuer(), http.StatusServiceUnavailable, ""), broken.URL} {
				p.Setenv("AWS_ENDPOINT_URL_STS", endpoint)
				if _, err := p.restore(); !errors.Is(err, archive.ErrUnavailable) || errors.Is(err, archive.ErrDenied) {
					p.Errorf("an outage of STS: %v", err)
				}
			}
		},
		"role-of-a-container": func(p place) {
			p.dropKeys()
			p.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", p.flaky(p.issuer(), http.StatusServiceUnavailable, ""))
			p.Setenv("AWS_CONTAINER_AUTHORIZATION_TOKEN", "agent-token")
			p.wantAccess()
		},
		"instance": func(p place) {
			metadata := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
				if path.Base(r.URL.Path) != "role" {
					fmt.Fprint(w, "role")
					return
				}
				fmt.Fprintf(w, `{"Code": "Success", "AccessKeyId": "source-key", "SecretAccessKey": "s", "Expiration": %q}`, time.Now().Add(time.Hour).Format(time.RFC3339))
			}))
			defer metadata.Close()
			p.dropKeys()
			p.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", metadata.URL)
			p.Setenv("AWS_EC2_METADATA_DISABLED", "")
			p.Setenv("AWS_ENDPOINT_URL_STS", p.issuer())
			p.Setenv("AWS_CONFIG_FILE", p.file("[default]\nrole_arn = the-role\ncredential_source = Ec2InstanceMetadata"))
			p.wantAccess()
		},
		"sso": func(p place) {
			portal := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("X-Amz-Sso_bearer_token") == "sso-token" && r.FormValue("role_name") == "writer" {
					fmt.Fprintf(w, `{"roleCredentials": {"accessKeyId": %q, "secretAccessKey": %q}}`, s3server.AccessKey, s3server.SecretKey)
				}
			}))
			defer portal.Close()
			p.dropKeys()
			p.Setenv("HOME", p.TempDir())
			cache := filepath.Join(os.Getenv("HOME"), ".aws", "sso", "cache")
			check(p, os.MkdirAll(cache, 0o700))
			token := fmt.Sprintf(`{"accessToken": "sso-token", "expiresAt": %q}`, time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
			check(p, os.WriteFile(filepath.Join(cache, fmt.Sprintf("%x.json", sha1.Sum([]byte("work")))), []byte(token), 0o600))
			p.Setenv("AWS_ENDPOINT_URL_SSO", portal.URL)
			p.Setenv("AWS_ENDPOINT_URL_SSO_OIDC", portal.URL)
			p.Setenv("AWS_CONFIG_FILE", p.file("[default]\nsso_session = work\nsso_account_id = 1\nsso_role_name = writer\n"+
				"[sso-session work]\nsso_region = us-east-1\nsso_start_url = "+portal.URL))
			p.wantAccess()
		},
	})
}
