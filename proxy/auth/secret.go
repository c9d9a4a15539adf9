package auth

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"regexp"

	"golang.org/x/crypto/bcrypt"
)

// secret is immutable; each change makes a new one.
type secret struct{ bytes []byte }

// UseSecret implements Tokens.
func (s *simple) UseSecret(b []byte) {
	if !bytes.Equal(s.secret.Load().bytes, b) {
		s.secret.Store(&secret{b})
	}
}

// Portable implements Tokens. No other cluster has the secret.
func (*simple) Portable() bool { return false }

// retired reports whether a change of the secret has ended the token for new requests.
func (s *simple) retired(t *simpleToken) bool {
	return t.secret != s.secret.Load() && !t.issuedHere
}

// signingKey returns the key for the tokens of a user with the password hash. It is nil if no
// password can match the hash: such a value, like "!", is easy to guess and locks the account.
func (s *secret) signingKey(hash []byte) []byte {
	if _, err := bcrypt.Cost(hash); err != nil || !bcryptBody.Match(hash) {
		return nil
	}
	h := hmac.New(sha256.New, s.bytes)
	h.Write(hash)
	return h.Sum(nil)
}

// bcryptBody matches a hash with a whole salt and digest. The last character of the digest
// encodes only four bits.
var bcryptBody = regexp.MustCompile(`^\$[^$]{1,2}\$\d\d\$[./A-Za-z0-9]{52}[.CGKOSWaeimquy26]`)
