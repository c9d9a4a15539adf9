package auth

import (
	"errors"
	"testing"

	"golang.org/x/crypto/bcrypt"
)

// bcrypt reports a mismatch only after it has done the work; a malformed hash fails before.
func TestAnUnknownUserCostsAWholeHash(t *testing.T) {
	p, err := NewPasswords(5)
	if err != nil {
		t.Fatal(err)
	}
	cost, _ := bcrypt.Cost(p.nobody)
	if err := bcrypt.CompareHashAndPassword(p.nobody, nil); cost != 5 || !errors.Is(err, bcrypt.ErrMismatchedHashAndPassword) {
		t.Errorf("cost %d: %v", cost, err)
	}
}
