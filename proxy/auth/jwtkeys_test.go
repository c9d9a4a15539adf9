package auth

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"testing"

	"github.com/golang-jwt/jwt/v5"
)

func TestJWTKeysMustBelongTogether(t *testing.T) {
	for method, generate := range map[string]func() (crypto.Signer, error){
		"RS256": func() (crypto.Signer, error) { return rsa.GenerateKey(rand.Reader, 1024) },
		"ES256": func() (crypto.Signer, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) },
		"EdDSA": func() (crypto.Signer, error) {
			_, key, err := ed25519.GenerateKey(rand.Reader)
			return key, err
		},
	} {
		var public, private [2][]byte
		for i := range public {
			key, err := generate()
			if err != nil {
				t.Fatal(err)
			}
			open, openErr := x509.MarshalPKIXPublicKey(key.Public())
			secret, secretErr := x509.MarshalPKCS8PrivateKey(key)
			if err := errors.Join(openErr, secretErr); err != nil {
				t.Fatal(err)
			}
			public[i] = pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: open})
			private[i] = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})
		}
		tokens := &jwtTokens{method: jwt.GetSigningMethod(method)}
		if err := tokens.readKeys(public[0], private[0]); err != nil {
			t.Errorf("%s with a pair of keys: %v", method, err)
		}
		if err := tokens.readKeys(public[1], private[0]); !errors.Is(err, ErrKeyMismatch) {
			t.Errorf("%s with another public key: got %v, want %v", method, err, ErrKeyMismatch)
		}
	}
}
