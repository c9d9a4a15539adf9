package testcluster

import "math/rand/v2"

// Incompressible returns a value that keeps its size in Raft entries and on disk. It is the same for
// every call with that size.
func Incompressible(size int) []byte {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value) // it never fails
	return value
}
