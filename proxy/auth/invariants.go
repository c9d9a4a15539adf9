package auth

import (
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// verifyKnown verifies a remembered token again. Of its times only the expiry counts, because the clock
// may have been set back since.
func (t *jwtTokens) verifyKnown(token string, known jwtClaims, now time.Time) {
	c, ok := t.parse(token, jwt.WithoutClaimsValidation())
	expired := !c.expires.IsZero() && !now.Before(c.expires)
	if !ok || expired || c.Identity != known.Identity || c.login != known.login {
		invariants.Failf("token: one is remembered for %+v; it is signed: %t, has expired: %t, and is for %+v", known.Identity, ok, expired, c.Identity)
	}
}
