package auth

import (
	"crypto"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/internal/textfile"
)

// maxPEMBytes is far above any key.
const maxPEMBytes = 1 << 20

// defaultJWTTTL is etcd's.
const defaultJWTTTL = 5 * time.Minute

// Names of the options of jwt.
const (
	optSignMethod = "sign-method"
	optPublicKey  = "pub-key"
	optPrivateKey = "priv-key"
	optTTL        = "ttl"
)

// jwtTokens are signed tokens (JWT): whoever has the key knows them, over restarts and
// on all nodes. They cannot be voided; each carries the auth revision at which it was
// made, and is refused when that is old. A restore takes that revision back, so each also
// names the password hash that it was made for.
type jwtTokens struct {
	method jwt.SigningMethod
	// sign is nil if tokens can be verified only.
	sign, verify any
	ttl          time.Duration
	clocks       Clocks
	users        Users

	// known are tokens that were verified: a signature costs more than a request.
	known struct {
		sync.RWMutex
		tokens map[string]jwtClaims
	}
}

// maxKnownTokens bounds what is remembered; beyond it all is verified anew.
const maxKnownTokens = 10_000

type jwtClaims struct {
	Identity
	// expires is zero if it never does.
	expires time.Time
	// login is empty in the tokens of etcd.
	login string
}

// newJWT reads the options of --auth-token, and the keys that they name.
func newJWT(options map[string]string, log *zap.Logger) (*jwtTokens, error) {
	known := func(name string) bool {
		return slices.Contains([]string{optSignMethod, optPublicKey, optPrivateKey, optTTL}, name)
	}
	if unknown := slices.DeleteFunc(slices.Sorted(maps.Keys(options)), known); len(unknown) > 0 {
		log.Warn("unknown JWT options", zap.Strings("keys", unknown))
	}
	t := &jwtTokens{ttl: defaultJWTTTL}
	t.known.tokens = map[string]jwtClaims{}
	if text := options[optTTL]; text != "" {
		var err error
		if t.ttl, err = clock.ParseDuration(text); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrInvalidOptions, err)
		}
	}
	var files [2][]byte
	for i, name := range []string{options[optPublicKey], options[optPrivateKey]} {
		if name == "" {
			continue
		}
		var err error
		if strings.HasPrefix(options[optSignMethod], "HS") {
			files[i], err = os.ReadFile(name) // A shared secret is bytes, not text.
		} else {
			files[i], err = textfile.Read(name, maxPEMBytes)
		}
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrInvalidOptions, err)
		}
	}
	if t.method = jwt.GetSigningMethod(options[optSignMethod]); t.method == nil {
		return nil, fmt.Errorf("%w: %w: %q", ErrInvalidOptions, ErrInvalidMethod, options[optSignMethod])
	}
	return t, t.readKeys(files[0], files[1])
}

// readKeys reads the keys that the method needs: a private one signs and verifies, a
// public one alone verifies.
func (t *jwtTokens) readKeys(public, private []byte) error {
	var err error
	switch t.method.(type) {
	case *jwt.SigningMethodHMAC:
		if len(private) == 0 {
			return ErrMissingKey
		}
		t.sign, t.verify = private, private
		return nil
	case *jwt.SigningMethodRSA, *jwt.SigningMethodRSAPSS:
		t.sign, t.verify, err = pair(public, private, jwt.ParseRSAPublicKeyFromPEM, jwt.ParseRSAPrivateKeyFromPEM)
	case *jwt.SigningMethodECDSA:
		t.sign, t.verify, err = pair(public, private, jwt.ParseECPublicKeyFromPEM, jwt.ParseECPrivateKeyFromPEM)
	case *jwt.SigningMethodEd25519:
		t.sign, t.verify, err = pair(public, private, jwt.ParseEdPublicKeyFromPEM, jwt.ParseEdPrivateKeyFromPEM)
	default:
		return fmt.Errorf("unsupported signing method: %T", t.method)
	}
	return err
}

type publicKey interface{ Equal(crypto.PublicKey) bool }

// pair reads keys of one kind; if there are both they must belong together.
func pair[Public, Private any](public, private []byte, parsePublic func([]byte) (Public, error), parsePrivate func([]byte) (Private, error)) (sign, verify any, err error) {
	if len(private) == 0 && len(public) == 0 {
		return nil, nil, ErrMissingKey
	}
	var pub Public
	if len(public) > 0 {
		if pub, err = parsePublic(public); err != nil {
			return nil, nil, err
		}
	}
	if len(private) == 0 {
		return nil, pub, nil
	}
	key, err := parsePrivate(private)
	if err != nil {
		return nil, nil, err
	}
	own := any(key).(crypto.Signer).Public().(publicKey) // This holds for every key of the standard library.
	if len(public) > 0 && !own.Equal(pub) {
		return nil, nil, ErrKeyMismatch
	}
	return key, own, nil
}

// Assign signs a token. ErrVerifyOnly.
func (t *jwtTokens) Assign(user string, revision uint64) (string, error) {
	if t.sign == nil {
		return "", ErrVerifyOnly
	}
	return jwt.NewWithClaims(t.method, jwt.MapClaims{
		"username": user, "revision": revision, "exp": t.clocks.date().Add(t.ttl).Unix(), loginClaim: t.loginOf(user),
	}).SignedString(t.sign)
}

const (
	loginClaim = "login"
	// endedRevision is below every revision at which authentication can be on.
	endedRevision = 1
)

// loginOf returns a digest of a user's password hash. Without the hash's salt, it cannot confirm a guess.
func (t *jwtTokens) loginOf(user string) string {
	hash, _ := t.users(user)
	sum := sha256.Sum256(hash)
	return base64.RawURLEncoding.EncodeToString(sum[:12])
}

// identity treats a token for another password as an old one, so that its client logs in again.
func (t *jwtTokens) identity(c jwtClaims) Identity {
	if c.login != "" && c.login != t.loginOf(c.User) {
		c.Revision = endedRevision
	}
	return c.Identity
}

// Identify verifies a token and says what it claims. No JWT is ever retired.
func (t *jwtTokens) Identify(token string, _ uint64, _ bool) (Identity, bool) {
	t.known.RLock()
	c, ok := t.known.tokens[token]
	t.known.RUnlock()
	if now := t.clocks.date(); ok && (c.expires.IsZero() || now.Before(c.expires)) {
		if invariants.Enabled {
			t.verifyKnown(token, c, now)
		}
		return t.identity(c), true
	}
	c, ok = t.parse(token, jwt.WithTimeFunc(t.clocks.date))
	if !ok {
		return Identity{}, false
	}
	t.known.Lock()
	if len(t.known.tokens) >= maxKnownTokens {
		clear(t.known.tokens)
	}
	t.known.tokens[token] = c
	t.known.Unlock()
	return t.identity(c), true
}

// parse verifies a token's signature, and its times as the option says. It returns the claims.
func (t *jwtTokens) parse(token string, times jwt.ParserOption) (jwtClaims, bool) {
	// The token names its method: whoever takes its word can be made to take a public key for a shared secret.
	ownMethod := jwt.WithValidMethods([]string{t.method.Alg()})
	claims := jwt.MapClaims{}
	parsed, err := jwt.ParseWithClaims(token, claims, func(*jwt.Token) (any, error) { return t.verify, nil }, ownMethod, times)
	if err != nil || !parsed.Valid {
		return jwtClaims{}, false
	}
	user, named := claims["username"].(string)
	revision, ok := claims["revision"].(float64)
	if !named || !ok || !(revision >= 0 && revision < 1<<63) {
		return jwtClaims{}, false
	}
	c := jwtClaims{Identity: Identity{User: user, Revision: uint64(revision)}}
	c.login, _ = claims[loginClaim].(string)
	if exp, err := claims.GetExpirationTime(); err == nil && exp != nil {
		c.expires = exp.Time
	}
	return c, true
}

// Share takes the source of password hashes, and the clocks.
func (t *jwtTokens) Share(users Users, clocks Clocks) { t.users, t.clocks = users, clocks }

// End does nothing: their revision is old when users change.
func (t *jwtTokens) End(string, bool) {}

// EndToken does nothing: nobody has got it.
func (t *jwtTokens) EndToken(string) {}

// Len is 0: they are with their owners.
func (t *jwtTokens) Len() int { return 0 }

// UseSecret does nothing, because JWTs have their own keys.
func (*jwtTokens) UseSecret([]byte) {}

// Portable implements Tokens.
func (*jwtTokens) Portable() bool { return true }
