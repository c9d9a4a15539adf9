// Package leaseid maps the lease ids that a tenant sees to the stored ones, and back (R15). The mapping is a permutation,
// which must never change.
package leaseid

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
)

// The code in leaseid*.go maps the lease ids that a tenant sees to the stored ones, and back (R15). The mapping is a
// permutation of all 64-bit ids, so the history of ended leases needs no table.

const (
	// SecretBytes is the size of a tenant's secret.
	SecretBytes = 16
	// blockSize is placementpb.TenantLeaseIDs.
	blockSize = 1 << 40
	// rounds is the length of the Feistel network.
	rounds = 8
)

// Mapping is the permutation of one tenant. It keeps 0 and the sign, and puts the narrow ids into the block.
type Mapping struct {
	// Base is the first id of the tenant's block.
	Base int64
	// Secret scatters the wide ids, so that nobody can aim at a neighbour's. It may be empty.
	Secret []byte
}

// narrow reports whether an id is stored in its tenant's block.
func narrow(id int64) bool { return id > 0 && id < blockSize }

// WideLeases reports whether a tenant needs a secret for an id.
func WideLeases(id int64) bool { return id != 0 && !narrow(id) }

// Stored returns the stored id for one that the tenant sees.
func (m Mapping) Stored(id int64) int64 { return m.swap(m.scatter(id, 0, 1)) }

// Seen is the inverse of Stored.
func (m Mapping) Seen(stored int64) int64 { return m.scatter(m.swap(stored), rounds-1, -1) }

// swap exchanges the narrow ids and the block.
func (m Mapping) swap(id int64) int64 {
	switch {
	case narrow(id):
		return id + m.Base
	case id > m.Base && narrow(id-m.Base):
		return id - m.Base
	}
	return id
}

// scatter permutes the wide ids among themselves. A result that is not wide, one in 2^23, passes the network
// again. That ends, because the cycle leads back to id.
func (m Mapping) scatter(id int64, firstRound, step int) int64 {
	for again := len(m.Secret) > 0 && WideLeases(id); again; again = !WideLeases(id) {
		for i := range rounds {
			id = m.round(id, firstRound+i*step)
		}
	}
	return id
}

// round changes one half of the low 63 bits by a keyed hash of all other bits. It is its own inverse.
func (m Mapping) round(id int64, number int) int64 {
	half := [2]int64{math.MaxUint32, math.MaxInt64 &^ math.MaxUint32}[number%2]
	var input [SecretBytes + 9]byte
	copy(input[:SecretBytes], m.Secret)
	input[SecretBytes] = byte(number)
	binary.BigEndian.PutUint64(input[SecretBytes+1:], uint64(id&^half))
	sum := sha256.Sum256(input[:])
	return id ^ int64(binary.BigEndian.Uint64(sum[:]))&half
}
