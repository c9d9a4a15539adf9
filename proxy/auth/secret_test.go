package auth

import (
	"strconv"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"
)

func hashOf(t *testing.T, password string) []byte {
	t.Helper()
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	return hash
}

func nodeWith(hash []byte, secret string) *simple {
	s := simpleAt(newClock().time)
	s.Share(func(string) ([]byte, uint64) { return hash, 5 }, s.clocks)
	s.UseSecret([]byte(secret))
	return s
}

func issue(t *testing.T, s *simple) string {
	t.Helper()
	token, err := s.Assign("u", 5)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

func accepts(s *simple, token string) bool {
	_, ok := s.Identify(token, 5, false)
	return ok
}

func TestNewSecretRetiresTheTokensOfOtherNodes(t *testing.T) {
	hash := hashOf(t, "pw")
	a, b := nodeWith(hash, "former"), nodeWith(hash, "former")
	seen, unseen := issue(t, a), issue(t, a)
	if !accepts(b, seen) {
		t.Fatal("another node's token is refused")
	}
	a.UseSecret([]byte("first"))
	b.UseSecret([]byte("first"))
	if accepts(b, seen) || accepts(b, unseen) {
		t.Error("a token signed with the former secret is accepted")
	}
	if _, ok := b.Identify(seen, 5, true); !ok {
		t.Error("an open stream lost its token")
	}
	if _, ok := b.Identify(unseen, 5, true); ok {
		t.Error("a stream accepts a token that was never valid here")
	}
	b.End("u", false)
	if _, ok := b.Identify(seen, 5, true); ok {
		t.Error("a stream's token outlives the password")
	}
}

func TestRotationRetiresTokensOfOtherNodes(t *testing.T) {
	hash := hashOf(t, "pw")
	a, removed := nodeWith(hash, "first"), nodeWith(hash, "first")
	own, foreign := issue(t, a), issue(t, removed)
	a.UseSecret([]byte("first")) // as each new session does
	if !accepts(a, foreign) || accepts(nodeWith(hashOf(t, "other"), "first"), foreign) {
		t.Fatal("a token must depend on the secret and the hash")
	}
	a.UseSecret([]byte("second"))
	if accepts(a, foreign) || accepts(a, issue(t, removed)) {
		t.Error("the old secret still signs tokens")
	}
	if !accepts(a, own) || !accepts(nodeWith(hash, "second"), issue(t, a)) {
		t.Error("a token for a checked password is refused")
	}
}

func TestHashThatMatchesNoPasswordSignsNothing(t *testing.T) {
	for _, hash := range []string{"!", "*", "x", "locked", "!" + string(hashOf(t, "pw")),
		"$2a$10$" + strings.Repeat("!", 53), "$2a$10$" + strings.Repeat("x", 53), "$2a$99$" + strings.Repeat(".", 53)} {
		s := nodeWith([]byte(hash), "")
		text := newClaim(claim{s.stamp(s.clocks.Now()), 5, "u"})
		if accepts(s, sign([]byte(hash), text)+"."+text) {
			t.Errorf("the hash %q signs a token", hash)
		}
	}
	for i := range 100 {
		if hash := hashOf(t, strconv.Itoa(i)); (&secret{}).signingKey(hash) == nil {
			t.Errorf("the real hash %q signs nothing", hash)
		}
	}
}
