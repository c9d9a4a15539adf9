package placementpb

// SessionsPerStart is the size of the block of session numbers that a member takes at each start.
// The first block begins with 1.
const SessionsPerStart = 1 << 20
