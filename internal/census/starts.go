package census

// This file relates a member's session numbers to its starts. Each start takes a new block of them.

// SessionsPerStart is the size of a block. The first block begins with 1.
const SessionsPerStart = 1 << 20

// StartOf returns the number of the start that has used a session, or 0 for no session.
func StartOf(session uint64) uint64 { return (session + SessionsPerStart - 1) / SessionsPerStart }
