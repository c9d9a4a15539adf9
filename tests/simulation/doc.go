// Package simulation runs whole nodes in one thread, on virtual time, from one
// seed: every step (a round of the store, the end of a sync, a tick, a timer, a
// client's request, a crash) is chosen by the seed, so a failing seed replays
// exactly. What clients saw is checked by tests/support/history.
//
// A world has nodes, each with a disk and a clock of its own, and a network between
// them. DESIGN.md says what a crash, a disk, a clock and the network may do, and what
// is checked.
package simulation
