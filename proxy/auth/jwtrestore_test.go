package auth

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/zap"
)

// A restore takes the auth revision back, so a later change has a lower one than the token.
func TestJWTEndsWithItsPasswordAfterARestore(t *testing.T) {
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte("a secret that is long enough for HS256"), 0o600); err != nil {
		t.Fatal(err)
	}
	tokens, err := jwtAt(map[string]string{optSignMethod: "HS256", optPrivateKey: key}, time.Now, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	hash := "at the login"
	tokens.Share(func(string) ([]byte, uint64) { return []byte(hash), 40 }, tokens.clocks)
	token, err := tokens.Assign("u", 50)
	if id, _ := tokens.Identify(token, 40, false); err != nil || id.Revision != 50 {
		t.Fatalf("with the same password: %v, %v", id, err)
	}
	for _, hash = range []string{"another", ""} {
		if id, ok := tokens.Identify(token, 41, false); !ok || id.Revision != endedRevision {
			t.Errorf("with the hash %q: %v, %v", hash, id, ok)
		}
		clear(tokens.known.tokens)
	}
}
