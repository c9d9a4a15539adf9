package auth

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"go.uber.org/zap"
)

// fakeClock is a time that a test moves.
type fakeClock struct{ now time.Time }

func (c *fakeClock) time() time.Time { return c.now }

func newClock() *fakeClock { return &fakeClock{time.Unix(1_700_000_000, 0)} }

func TestSimpleTokensLiveWhileTheyAreUsed(t *testing.T) {
	c := newClock()
	s := simpleAt(c.time)
	token, err := s.Assign("u", 7)
	if err != nil || !regexp.MustCompile(`^[a-zA-Z]{24}(\.[a-zA-Z0-9_-]+){4}$`).MatchString(token) {
		t.Fatalf("%q, %v", token, err)
	}
	for range 5 { // used every 40 s, it lives on
		c.now = c.now.Add(40 * time.Second)
		if id, ok := s.Identify(token, 9, false); !ok || id != (Identity{"u", 9}) {
			t.Fatalf("%v, %v", id, ok)
		}
	}
	c.now = c.now.Add(61 * time.Second)
	if id, ok := s.Identify(token, 9, false); ok || id != (Identity{}) {
		t.Errorf("after the TTL: %v", id)
	}
	for range 200 { // what is over is not kept
		if _, err := s.Assign("v", 9); err != nil {
			t.Fatal(err)
		}
		c.now = c.now.Add(10 * time.Second)
	}
	if n := s.Len(); n > 40 {
		t.Errorf("%d tokens are kept, of which 6 are good", n)
	}
}

func TestSimpleTokensEnd(t *testing.T) {
	s := simpleAt(newClock().time)
	give := func(user string) string {
		token, err := s.Assign(user, 1)
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	u, u2, v := give("u"), give("u"), give("v")
	good := func(token string) bool { _, ok := s.Identify(token, 1, false); return ok }
	s.EndToken(u2)
	if !good(u) || good(u2) || !good(v) {
		t.Error("one was voided, or another")
	}
	s.End("u", false)
	if good(u) || !good(v) {
		t.Error("those of one user were voided, or another's")
	}
	s.End("", true)
	if good(v) || s.Len() != 0 {
		t.Error("all were to be voided")
	}
	for _, token := range []string{"", ".", "!", v + "0", strings.Repeat("x", 1<<20)} {
		if good(token) {
			t.Errorf("%.20q is good", token)
		}
	}
}

// keys of all kinds, as PEM files of a public and a private one.
func keyFiles(t *testing.T, key crypto.Signer) (public, private string) {
	t.Helper()
	pub, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		t.Fatal(err)
	}
	priv, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return writeFile(t, "PUBLIC KEY", pub), writeFile(t, "PRIVATE KEY", priv)
}

func writeFile(t *testing.T, kind string, der []byte) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "key.pem")
	if err := os.WriteFile(name, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func generate(t *testing.T, method string) crypto.Signer {
	t.Helper()
	var key crypto.Signer
	var err error
	switch {
	case method == "ES256":
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	case method == "ES384":
		key, err = ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	case method == "ES512":
		key, err = ecdsa.GenerateKey(elliptic.P521(), rand.Reader)
	case method == "EdDSA":
		_, key, err = ed25519.GenerateKey(rand.Reader)
	default:
		key, err = rsa.GenerateKey(rand.Reader, 2048)
	}
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func TestPEMIsTextAndASharedSecretIsNot(t *testing.T) {
	_, path := keyFiles(t, generate(t, "EdDSA"))
	content, err := os.ReadFile(path)
	marked := append([]byte("\ufeff"), content...)
	if err := errors.Join(err, os.WriteFile(path, marked, 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, method := range []string{"EdDSA", "HS256"} {
		j, err := jwtAt(map[string]string{optSignMethod: method, optPrivateKey: path}, newClock().time, zap.NewNop())
		if err != nil {
			t.Fatal(err)
		} else if method == "HS256" && string(j.sign.([]byte)) != string(marked) {
			t.Error("the secret has changed")
		}
	}
}

// TestJWTOfEveryMethod: etcd/A4.
func TestJWTOfEveryMethod(t *testing.T) {
	rsaKey := generate(t, "RS256")
	for _, method := range []string{
		"RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", "HS256", "HS384", "HS512",
	} {
		t.Run(method, func(t *testing.T) {
			c := newClock()
			secret := filepath.Join(t.TempDir(), "secret")
			if err := os.WriteFile(secret, []byte("a secret that both sides know"), 0o600); err != nil {
				t.Fatal(err)
			}
			public, private := "", secret
			if !strings.HasPrefix(method, "HS") {
				key := rsaKey
				if method[0] == 'E' {
					key = generate(t, method)
				}
				public, private = keyFiles(t, key)
			}
			make := func(options map[string]string) *jwtTokens {
				t.Helper()
				options[optSignMethod] = method
				j, err := jwtAt(options, c.time, zap.NewNop())
				if err != nil {
					t.Fatal(err)
				}
				return j
			}
			signer := make(map[string]string{optPrivateKey: private, optPublicKey: public, optTTL: "2m"})
			token, err := signer.Assign("u", 17)
			if err != nil {
				t.Fatal(err)
			}
			verifiers := []*jwtTokens{signer, make(map[string]string{optPrivateKey: private})}
			if public != "" {
				only := make(map[string]string{optPublicKey: public})
				if _, err := only.Assign("u", 1); !errors.Is(err, ErrVerifyOnly) {
					t.Errorf("signed without a private key: %v", err)
				}
				verifiers = append(verifiers, only)
			}
			for i, v := range verifiers {
				for range 2 { // the second time it is known
					if id, ok := v.Identify(token, 99, false); !ok || id != (Identity{"u", 17}) {
						t.Errorf("verifier %d: %v, %v", i, id, ok)
					}
				}
				for _, bad := range []string{token + "x", token[:len(token)-6] + "AAAAAA", "x" + token, "", "a.b.c", strings.Replace(token, ".", "", 1)} {
					if id, ok := v.Identify(bad, 99, false); ok {
						t.Errorf("verifier %d takes %.30q for %v", i, bad, id)
					}
				}
			}
			c.now = c.now.Add(2*time.Minute + time.Second)
			for i, v := range verifiers {
				if _, ok := v.Identify(token, 99, false); ok {
					t.Errorf("verifier %d takes a token that has expired", i)
				}
			}
		})
	}
}

// What a token says of its method counts for nothing: neither "none", nor a public key
// taken for a shared secret.
func TestJWTOfAnotherMethodIsRefused(t *testing.T) {
	public, private := keyFiles(t, generate(t, "RS256"))
	j, err := jwtAt(map[string]string{optSignMethod: "RS256", optPublicKey: public, optPrivateKey: private}, time.Now, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	claims := jwt.MapClaims{"username": "root", "revision": 1}
	shared, err := os.ReadFile(public)
	if err != nil {
		t.Fatal(err)
	}
	for method, key := range map[jwt.SigningMethod]any{jwt.SigningMethodNone: jwt.UnsafeAllowNoneSignatureType, jwt.SigningMethodHS256: shared} {
		token, err := jwt.NewWithClaims(method, claims).SignedString(key)
		if err != nil {
			t.Fatal(err)
		}
		if id, ok := j.Identify(token, 1, false); ok {
			t.Errorf("%s: taken for %v", method.Alg(), id)
		}
	}
	for _, claims := range []jwt.MapClaims{
		{"username": "root"}, {"revision": 1}, {"username": 1, "revision": 1}, {"username": "root", "revision": "1"},
		{"username": "root", "revision": -1}, {"username": "root", "revision": 1e300},
	} {
		token, err := jwt.NewWithClaims(j.method, claims).SignedString(j.sign)
		if err != nil {
			t.Fatal(err)
		}
		if id, ok := j.Identify(token, 1, false); ok {
			t.Errorf("%v: taken for %v", claims, id)
		}
	}
	// Without an end it is good for ever, as in etcd.
	token, err := jwt.NewWithClaims(j.method, jwt.MapClaims{"username": "u", "revision": 3}).SignedString(j.sign)
	if err != nil {
		t.Fatal(err)
	}
	if id, ok := j.Identify(token, 1, false); !ok || id.Revision != 3 {
		t.Errorf("without an end: %v, %v", id, ok)
	}
}

// What --auth-token asks for and cannot be had ends the start.
func TestTokensThatCannotBeMade(t *testing.T) {
	public, private := keyFiles(t, generate(t, "RS256"))
	other, _ := keyFiles(t, generate(t, "RS256"))
	ec, _ := keyFiles(t, generate(t, "ES256"))
	for _, spec := range []string{
		"", "ldap", "jwt", "jwt,sign-method=RS257,priv-key=" + private, "jwt,sign-method=none", "jwt,sign-method=RS256",
		"jwt,sign-method=RS256,priv-key=/none/such", "jwt,sign-method=RS256,pub-key=" + other + ",priv-key=" + private,
		"jwt,sign-method=RS256,pub-key=" + ec, "jwt,sign-method=HS256,pub-key=" + public, "jwt,sign-method=EdDSA,pub-key=" + public,
		"jwt,sign-method=RS256,priv-key=" + private + ",ttl=soon", "jwt,sign-method=RS256,priv-key=" + private + ",sign-method=RS256", "jwt,x",
	} {
		if _, err := NewTokens(spec, time.Minute, zap.NewNop()); err == nil {
			t.Errorf("%q was taken", spec)
		}
	}
	for _, spec := range []string{"simple", "jwt,sign-method=RS256,priv-key=" + private, "jwt,sign-method=PS512,pub-key=" + public, "jwt,sign-method=RS256,what=ever,priv-key=" + private} {
		if _, err := NewTokens(spec, time.Minute, zap.NewNop()); err != nil {
			t.Errorf("%q: %v", spec, err)
		}
	}
}

// A client sends each request to another node.
func TestSimpleTokensAreKnownOnAllNodes(t *testing.T) {
	hashes, revision := map[string][]byte{"u": hashOf(t, "u"), "v": hashOf(t, "v")}, uint64(5)
	c := newClock()
	node := func() *simple {
		s := simpleAt(c.time)
		s.Share(func(user string) ([]byte, uint64) { return hashes[user], revision }, s.clocks)
		return s
	}
	a, b := node(), node()
	give := func(user string) string {
		token, err := a.Assign(user, revision)
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	known := func(s *simple, token string) bool {
		id, ok := s.Identify(token, revision, false)
		return ok && id.Revision == revision && id.User != ""
	}
	u, v := give("u"), give("v")
	if id, ok := b.Identify(u, revision, false); !ok || id != (Identity{"u", revision}) {
		t.Fatalf("at another node: %v, %v", id, ok)
	}
	claimU, claimV := u[simpleLength:], v[simpleLength:]
	for _, bad := range []string{u + "A", v[:simpleLength] + claimU, u[:simpleLength] + claimV, claimU, "." + claimU, give("nobody")} {
		if known(b, bad) {
			t.Errorf("%q is good", bad)
		}
	}
	c.now = c.now.Add(50 * time.Second)
	known(b, u)
	c.now = c.now.Add(50 * time.Second)
	if !known(b, u) || known(b, v) {
		t.Error("it lives while it is used, and no longer")
	}

	// Another password, here the same hash, voids what was given before, seen or not.
	u2, unseen := give("u"), give("v")
	revision++
	b.End("u", false)
	if known(b, u) || known(b, u2) || !known(b, give("u")) {
		t.Error("after another password")
	}
	if !known(b, unseen) {
		t.Error("another user's token was voided")
	}
	u3 := give("u")
	hashes["u"] = hashOf(t, "another") // and End is about to be called
	if known(b, u3) {
		t.Error("a token of an older password is good")
	}
	v2 := give("v")
	revision++
	for i := range maxEnded + 1 {
		b.End(strconv.Itoa(i), false)
	}
	if len(b.ended.users) > maxEnded || known(b, v2) {
		t.Error("who is not told apart any more has no old tokens")
	}
	v2 = give("v")
	revision++
	b.End("", true)
	if known(b, v2) || !known(b, give("v")) {
		t.Error("after authentication was off")
	}
}

// Whatever text comes as a token is nobody's, and nothing is kept of it.
func FuzzIdentify(f *testing.F) {
	secret := filepath.Join(f.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("secret"), 0o600); err != nil {
		f.Fatal(err)
	}
	j, err := jwtAt(map[string]string{optSignMethod: "HS256", optPrivateKey: secret}, time.Now, zap.NewNop())
	if err != nil {
		f.Fatal(err)
	}
	s := simpleAt(time.Now)
	mine, err := s.Assign("u", 1)
	if err != nil {
		f.Fatal(err)
	}
	other, err := jwt.NewWithClaims(j.method, jwt.MapClaims{"username": "root", "revision": 1}).SignedString([]byte("another"))
	if err != nil {
		f.Fatal(err)
	}
	f.Add(other)
	f.Add("abcdefghijklmnop.1")
	f.Add("eyJhbGciOiJub25lIn0.e30.")
	f.Fuzz(func(t *testing.T, token string) {
		if id, ok := j.Identify(token, 1, false); ok {
			t.Fatalf("a JWT of nobody is %v's", id)
		}
		if id, ok := s.Identify(token, 1, false); ok && token != mine {
			t.Fatalf("a token of nobody is %v's", id)
		}
		// Options of JWTs would name files.
		if !strings.HasPrefix(token, "jwt") {
			if _, err := NewTokens(token, time.Minute, zap.NewNop()); err == nil && !strings.HasPrefix(token, "simple") {
				t.Fatalf("%q was taken", token)
			}
		}
	})
}

// Whatever a signed token claims, it is taken for whom it names, at its revision, or
// not at all; and who signs by another method than the server's is not believed.
func FuzzClaims(f *testing.F) {
	now := time.Unix(1_000_000, 0)
	secret := filepath.Join(f.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("secret"), 0o600); err != nil {
		f.Fatal(err)
	}
	j, err := jwtAt(map[string]string{optSignMethod: "HS256", optPrivateKey: secret}, func() time.Time { return now }, zap.NewNop())
	if err != nil {
		f.Fatal(err)
	}
	for _, claims := range []string{
		`{"username":"u","revision":3,"exp":1000001}`, `{"username":"u","revision":3,"exp":999999}`, `{"username":"u","revision":3}`,
		`{"username":"u","revision":-1}`, `{"username":"u","revision":1e300}`, `{"username":"u","revision":"3"}`, `{"username":["root"],"revision":3}`,
		`{"username":"u","revision":3,"exp":1e308}`, `{"username":"u","revision":3,"exp":null,"nbf":1000001}`, `{"username":"u","revision":3.5,"exp":{}}`,
		`{"username":"u","username":"root","revision":3}`, `[]`, `null`, ``,
	} {
		f.Add(`{"alg":"HS256","typ":"JWT"}`, claims)
	}
	for _, header := range []string{`{"alg":"HS512"}`, `{"alg":"none"}`, `{"alg":"hs256"}`, `{}`, `{"alg":["HS256"]}`, `{"alg":"HS256","crit":["b64"],"b64":false}`} {
		f.Add(header, `{"username":"u","revision":3}`)
	}
	f.Fuzz(func(t *testing.T, header, claims string) {
		text := base64.RawURLEncoding.EncodeToString([]byte(header)) + "." + base64.RawURLEncoding.EncodeToString([]byte(claims))
		signature, err := j.method.Sign(text, j.sign)
		if err != nil {
			t.Fatal(err)
		}
		token := text + "." + base64.RawURLEncoding.EncodeToString(signature)
		id, ok := j.Identify(token, 1, false)
		if again, known := j.Identify(token, 1, false); again != id || known != ok {
			t.Fatalf("taken for %v (%v) first, for %v (%v) then", id, ok, again, known)
		}
		if !ok {
			return
		}
		var head, said map[string]any
		if json.Unmarshal([]byte(header), &head) != nil || json.Unmarshal([]byte(claims), &said) != nil {
			t.Fatalf("taken for %v, and cannot be read", id)
		}
		revision, _ := said["revision"].(float64)
		if head["alg"] != "HS256" || said["username"] != id.User || uint64(revision) != id.Revision || revision < 0 {
			t.Fatalf("taken for %v", id)
		}
		if exp, ok := said["exp"].(float64); ok && exp != 0 && exp <= float64(now.Unix()) {
			t.Fatalf("taken for %v though it is over", id)
		}
	})
}

func BenchmarkIdentify(b *testing.B) {
	for _, kind := range []string{"simple", "jwt"} {
		b.Run(kind, func(b *testing.B) {
			var tokens Tokens = simpleAt(time.Now)
			if kind == "jwt" {
				secret := filepath.Join(b.TempDir(), "secret")
				if err := os.WriteFile(secret, []byte("secret"), 0o600); err != nil {
					b.Fatal(err)
				}
				var err error
				if tokens, err = jwtAt(map[string]string{optSignMethod: "HS256", optPrivateKey: secret}, time.Now, zap.NewNop()); err != nil {
					b.Fatal(err)
				}
			}
			token, err := tokens.Assign("u", 1)
			if err != nil {
				b.Fatal(err)
			}
			b.ReportAllocs()
			for b.Loop() {
				if _, ok := tokens.Identify(token, 1, false); !ok {
					b.Fatal("not known")
				}
			}
		})
	}
}
