package s3

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/s3server"
)

func TestRetries(t *testing.T) {
	runAll(t, s3server.Fake(t), map[string]func(place){
		"keys-expire-in-use": keysExpireInUse, "keys-near-their-end": keysNearTheirEnd, "expired-static-keys": expiredStaticKeys,
		"wrong-clock": wrongClock, "slow-metadata": slowMetadata, "silent-metadata": silentMetadata, "absent-metadata": absentMetadata, "legacy-mode": legacyMode,
		"every-answer-lost": everyAnswerLost, "lock-lost-between-attempts": lockLostBetweenAttempts, "bodies-break-at-once": bodiesBreakAtOnce,
	})
}

// useProcess takes the keys from a credential_process. It returns the function that sets the session token which
// that prints, and the keys' lifetime. Without one, they have no date.
func (p place) useProcess() (issue func(token string, lifetime time.Duration)) {
	output := p.file("")
	p.dropKeys()
	p.Setenv("AWS_CONFIG_FILE", p.file("[default]\ncredential_process = cat "+output))
	return func(token string, lifetime time.Duration) {
		keys := fmt.Sprintf(`{"Version": 1, "AccessKeyId": %q, "SecretAccessKey": %q, "SessionToken": %q`, s3server.AccessKey, s3server.SecretKey, token)
		if lifetime != 0 {
			keys += fmt.Sprintf(`, "Expiration": %q`, time.Now().Add(lifetime).Format(time.RFC3339))
		}
		check(p, os.WriteFile(output, []byte(keys+"}"), 0o600))
	}
}

// refuseToken answers the requests that have a session token with an error.
func (p place) refuseToken(token string, status int, code string) (refused *atomic.Int32) {
	refused = new(atomic.Int32)
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Header.Get("X-Amz-Security-Token") == token {
			refused.Add(1)
			s3server.Refuse(w, status, code, "")
			return
		}
		next.ServeHTTP(w, r)
	})
	return refused
}

// The server's clock decides when keys expire, and a process need not print a date.
func keysExpireInUse(p place) {
	issue := p.useProcess()
	for i, lifetime := range []time.Duration{time.Hour, 0} {
		old := fmt.Sprint("old", i)
		issue(old, lifetime)
		d := p.lock()
		issue("new", lifetime)
		refused := p.refuseToken(old, http.StatusBadRequest, "ExpiredToken")
		must(write(d, nil, int64(2+i), 0))(p)
		check(p, d.Close())
		if refused.Load() != 1 {
			p.Errorf("%d requests had the expired keys", refused.Load())
		}
	}
}

// Not every server says that expired keys have expired, so they must not be used until their last moment.
func keysNearTheirEnd(p place) {
	issue := p.useProcess()
	issue("old", time.Minute)
	d := p.lock()
	issue("new", time.Hour)
	p.refuseToken("old", http.StatusForbidden, "InvalidAccessKeyId")
	must(write(d, nil, 2, 0))(p)
}

func expiredStaticKeys(p place) {
	p.Setenv("AWS_SESSION_TOKEN", "old")
	refused := p.refuseToken("old", http.StatusBadRequest, "ExpiredToken")
	_, err := p.restore()
	wantError(p, err, archive.ErrDenied, "ExpiredToken")
	if refused.Load() != 1 {
		p.Errorf("%d requests with keys that nothing can renew", refused.Load())
	}
}

// shiftClock gives the server another time, and lets it refuse the signatures that are 15 minutes from that.
func (p place) shiftClock(by time.Duration, code string) {
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		now := time.Now().Add(by)
		w.Header().Set("Date", now.UTC().Format(http.TimeFormat))
		signed, err := time.Parse("20060102T150405Z", r.Header.Get("X-Amz-Date"))
		if err != nil || now.Sub(signed).Abs() > 15*time.Minute {
			s3server.Refuse(w, http.StatusForbidden, code, "")
			return
		}
		next.ServeHTTP(w, r)
	})
}

func wrongClock(p place) {
	for i, by := range []time.Duration{20 * time.Minute, -20 * time.Minute} {
		p.shiftClock(by, "RequestTimeTooSkewed")
		p.run(int64(2 + i))
		p.wantVersions(1)
	}
	p.shiftClock(20*time.Minute, "AccessDenied")
	_, err := p.restore()
	wantError(p, err, archive.ErrDenied, "clock is 20m0s behind")

	p.Setenv("AWS_MAX_ATTEMPTS", "1")
	p.shiftClock(-20*time.Minute, "RequestTimeTooSkewed")
	_, err = p.restore()
	wantError(p, err, nil, "clock is 20m0s ahead")
	if errors.Is(err, archive.ErrDenied) {
		p.Errorf("a wrong clock is called a denial: %v", err)
	}
}

// useMetadata takes the keys from an imitation of the instance metadata service. It leaves a request unanswered if stalls says so.
func (p place) useMetadata(stalls func(*http.Request) bool) {
	metadata := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
		switch {
		case stalls(r):
			<-r.Context().Done()
		case r.Method == http.MethodPut:
			fmt.Fprint(w, "token")
		case r.Header.Get("X-Aws-Ec2-Metadata-Token") != "token":
			w.WriteHeader(http.StatusUnauthorized)
		case path.Base(r.URL.Path) != "role":
			fmt.Fprint(w, "role")
		default:
			fmt.Fprintf(w, `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": %q, "Expiration": %q}`,
				s3server.AccessKey, s3server.SecretKey, time.Now().Add(time.Hour).Format(time.RFC3339))
		}
	}))
	p.Cleanup(metadata.Close)
	p.dropKeys()
	p.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", metadata.URL)
	p.Setenv("AWS_EC2_METADATA_DISABLED", "")
}

// The first answer for the token, for the role's name and for its keys each come too late.
func slowMetadata(p place) {
	var asked sync.Map
	p.useMetadata(func(r *http.Request) bool {
		_, before := asked.LoadOrStore(r.URL.Path, true)
		return !before
	})
	p.wantAccess()
}

func silentMetadata(p place) {
	p.Setenv("AWS_MAX_ATTEMPTS", "1")
	p.useMetadata(func(*http.Request) bool { return true })
	_, err := p.restore()
	wantError(p, err, archive.ErrUnavailable, "instance metadata")
}

func absentMetadata(p place) {
	p.useMetadata(nil)
	p.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://"+ports.Loopback(p))
	_, err := p.restore()
	wantError(p, err, archive.ErrDenied, "there are no credentials")
}

// legacy is the default mode of the AWS CLI's first version, and the SDK for Go does not know it.
func legacyMode(p place) {
	keys := "aws_access_key_id = " + s3server.AccessKey + "\naws_secret_access_key = " + s3server.SecretKey + "\n"
	p.dropKeys()
	p.Setenv("AWS_ENDPOINT_URL_STS", p.issuer())
	for name, c := range map[string]struct{ variable, config, credentials string }{
		"config":      {"", "[default]\nretry_mode = legacy\n", "[default]\n" + keys},
		"crlf":        {"", "[default]\r\nRETRY_MODE=\"legacy\" # note\r\n" + keys, ""},
		"credentials": {"", "", "[default]\nretry_mode: legacy\n" + keys},
		"variable":    {"legacy", "", "[default]\n" + keys},
		"newline":     {"legacy\n", "", "[default]\n" + keys},
		"source":      {"", "[default]\nrole_arn = the-role\nsource_profile = base\n[profile base]\nretry_mode = legacy", "[base]\naws_access_key_id = source-key\naws_secret_access_key = s"},
		"long":        {"", strings.Repeat("# a comment\n", 20_000) + "[default]\nretry_mode = legacy\n" + keys, ""},
	} {
		p.Run(name, func(t *testing.T) {
			p := place{t, p.server, p.prefix, p.url, p.raw}
			p.Setenv("AWS_RETRY_MODE", c.variable)
			p.Setenv("AWS_CONFIG_FILE", p.file(c.config))
			p.Setenv("AWS_SHARED_CREDENTIALS_FILE", p.file(c.credentials))
			if c.variable == "" {
				p.wantAccess()
			} else { // Only the command may change its environment.
				p.wantExit(5, "no backup", "list", p.url)
			}
		})
	}
}

// Each write takes effect and loses its answer, so the repetition of a conditional one is always refused.
func everyAnswerLost(p place) {
	p.run(2) // It tests the server.
	p.Setenv("AWS_MAX_ATTEMPTS", "3")
	stop := p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method != http.MethodPut {
			next.ServeHTTP(w, r)
			return
		}
		answer := httptest.NewRecorder()
		next.ServeHTTP(answer, r)
		if answer.Code < 300 {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(answer.Code)
		_, _ = answer.Body.WriteTo(w)
	})
	d := p.lock()
	_, err := p.location().Lock()
	wantError(p, err, archive.ErrBusy, p.url)
	must(write(d, nil, 3, 1))(p)
	check(p, d.Close())
	stop()
	p.wantVersions(2)
	p.lock()
}

func lockLostBetweenAttempts(p place) {
	d := p.lock()
	var attempts atomic.Int32
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodPut && !isLockWrite(r) && attempts.Add(1) == 1 {
			p.put(".lock", []byte(`{"owner": "another"}`))
			s3server.Refuse(w, http.StatusServiceUnavailable, "ServiceUnavailable", "")
			return
		}
		next.ServeHTTP(w, r)
	})
	_, err := write(d, nil, 2, 0)
	wantError(p, err, archive.ErrBusy, p.url)
	if attempts.Load() != 1 {
		p.Errorf("%d attempts to store the file", attempts.Load())
	}
}

// headersOnly drops the connection before the body.
type headersOnly struct{ http.ResponseWriter }

func (w headersOnly) Write([]byte) (int, error) {
	w.ResponseWriter.(http.Flusher).Flush()
	panic(http.ErrAbortHandler)
}

func bodiesBreakAtOnce(p place) {
	p.run(2)
	p.Setenv("AWS_MAX_ATTEMPTS", "3")
	var reads atomic.Int32
	var always atomic.Bool
	p.server.Intercept(p, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodGet && r.URL.RawQuery == "" && (reads.Add(1)%2 == 1 || always.Load()) {
			w = headersOnly{w}
		}
		next.ServeHTTP(w, r)
	})
	p.wantVersions(1)
	check(p, p.lock().Close())
	always.Store(true)
	_, err := p.restore()
	wantError(p, err, archive.ErrUnavailable, "cannot read")
}
