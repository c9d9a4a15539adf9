// Package auth is how clients prove who they are: passwords, and the tokens that they get for them (etcd/A3, etcd/A4).
// It must never know permissions, which placement/auth has.
package auth

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"
)

// Identity is who a token says its owner is.
type Identity struct {
	User string
	// Revision is the auth revision of the token, 0 if nobody is authenticated.
	Revision uint64
}

// Users tells what all nodes know: the hash of a user's password, nil if there is none,
// and the auth revision.
type Users func(user string) (hash []byte, revision uint64)

// Tokens gives out tokens and knows them again. Safe for concurrent use.
type Tokens interface {
	// Share is called before anything else, with what all nodes know, so that tokens are good on all of them.
	Share(Users, Clocks)
	// Assign returns a token for a user at an auth revision.
	Assign(user string, revision uint64) (string, error)
	// Identify says whose the token is, and false if it is not good. revision is the
	// current auth revision. onStream is for a token that was valid when its stream began. It
	// accepts a retired token, because a client cannot replace the token of an open stream.
	Identify(token string, revision uint64, onStream bool) (Identity, bool)
	// UseSecret replaces the cluster's secret. A change retires every token that it has signed,
	// except those that this node issued itself. Calls must not overlap.
	UseSecret(secret []byte)
	// Portable reports whether another cluster with the same options accepts the tokens.
	Portable() bool
	// End voids the tokens of a user, or of all; those that cannot be voided carry
	// their revision.
	End(user string, all bool)
	// EndToken voids one that was just given.
	EndToken(token string)
	// Len is the number of tokens that are kept.
	Len() int
}

// Errors of the option --auth-token, with etcd's texts.
var (
	ErrInvalidOptions = errors.New("auth: invalid auth options")
	ErrInvalidMethod  = errors.New("auth: invalid auth signature method")
	ErrMissingKey     = errors.New("auth: missing key data")
	ErrKeyMismatch    = errors.New("auth: public and private keys don't match")
	// ErrVerifyOnly: there is no private key to sign a token with. Clients see it.
	ErrVerifyOnly = errors.New("auth: token signing attempted with verify-only key")
)

// Clocks are the times by which tokens expire.
type Clocks struct {
	// Now is the server's own clock. Only its monotonic reading counts.
	Now func() time.Time
	// Steady converts its times to the time since an origin that all servers share, or to zeros.
	// Simple tokens of the same origin expire by it.
	Steady func(time.Time) (origin int64, elapsed time.Duration)
	// Date converts them to the cluster's date, by which JWTs and all other simple tokens expire.
	Date func(time.Time) time.Time
}

func (c Clocks) date() time.Time { return c.Date(c.Now()) }

// NewTokens returns what --auth-token, which is KIND[,name=value...], and --auth-token-ttl ask for. It reads the files
// of keys.
func NewTokens(spec string, ttl time.Duration, log *zap.Logger) (Tokens, error) {
	words := strings.Split(spec, ",")
	kind, options := words[0], map[string]string{}
	if kind != "simple" && kind != "jwt" {
		return nil, fmt.Errorf("%w: %q is neither simple nor jwt", ErrInvalidOptions, kind)
	}
	for _, w := range words[1:] {
		name, value, ok := strings.Cut(w, "=")
		if _, twice := options[name]; !ok || twice || strings.Contains(value, "=") {
			return nil, fmt.Errorf("%w: %q", ErrInvalidOptions, w)
		}
		options[name] = value
	}
	if kind == "jwt" {
		return newJWT(options, log)
	}
	return newSimple(ttl), nil
}
