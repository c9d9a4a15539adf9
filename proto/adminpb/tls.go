package adminpb

import (
	"crypto/sha256"
	"fmt"
)

// Fingerprint returns the name that a TLSFile has for a certificate or a revocation list.
func Fingerprint(der []byte) string { return fmt.Sprintf("%x", sha256.Sum256(der)) }
