// Package starts relates a member's session numbers to its starts. Each start takes a new block of them.
package starts

// Sessions is the size of a block. The first block begins with 1.
const Sessions = 1 << 20

// Of returns the number of the start that has used a session, or 0 for no session.
func Of(session uint64) uint64 { return (session + Sessions - 1) / Sessions }
