// Package keyserial lets a revocation list revoke a certificate together with all its renewals, including those whose
// serial numbers its issuer no longer knows.
package keyserial

import (
	"crypto/sha256"
	"crypto/x509"
	"math/big"
	"slices"
)

// serialBytes keeps the number within the 20 bytes that RFC 5280 allows, its sign included.
const serialBytes = 19

// Of returns the serial number that stands for every certificate with this one's subject and public key. To software that
// does not know it, it is that of a certificate which was never issued. Lists store it, so it must never change.
func Of(c *x509.Certificate) *big.Int {
	sum := sha256.Sum256(slices.Concat(c.RawSubject, c.RawSubjectPublicKeyInfo))
	return new(big.Int).SetBytes(sum[:serialBytes])
}
