package forward

import (
	"errors"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proxy/auth"
)

// Errors for a follower's callers who are known by a certificate.
var (
	errNoSharedKey = status.Error(codes.FailedPrecondition,
		"hawser: to forward for a user known by certificate, this follower and its source need the same JWT keys in --auth-token")
	errAuthBehind = status.Error(codes.Unavailable, "hawser: users or roles have changed at the source, and this follower does not have them yet")
)

// errOldRevisionOfEtcd34 is what etcd 3.4 returns in place of rpctypes.ErrGRPCAuthOldRevision.
var errOldRevisionOfEtcd34 = status.Error(codes.Unknown, "auth: revision in header is old")

// certificateTokenReuse is how long a token is reused. A signature costs more than a request.
const certificateTokenReuse = time.Second

// certificateTokens signs tokens for callers who are known by a certificate, which cannot be passed
// on to the source. It is safe for concurrent use.
type certificateTokens struct {
	mu     sync.Mutex
	since  time.Time
	signed map[auth.Identity]string
}

// use makes a call with a token of id. It replaces the errors that would make a client log in again.
func (c *certificateTokens) use(tokens auth.Tokens, id auth.Identity, call func(token string) error) error {
	if !tokens.Portable() {
		return errNoSharedKey
	}
	token, err := c.get(tokens, id)
	if err == nil {
		err = call(token)
	}
	switch {
	case errors.Is(err, auth.ErrVerifyOnly), errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken):
		return errNoSharedKey
	case errors.Is(err, rpctypes.ErrGRPCAuthOldRevision), errors.Is(err, errOldRevisionOfEtcd34):
		return errAuthBehind
	}
	return err
}

func (c *certificateTokens) get(tokens auth.Tokens, id auth.Identity) (token string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.since) > certificateTokenReuse {
		c.since, c.signed = time.Now(), map[auth.Identity]string{}
	}
	if token = c.signed[id]; token == "" {
		token, err = tokens.Assign(id.User, id.Revision)
		c.signed[id] = token
	}
	return token, err
}
