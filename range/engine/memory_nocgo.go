//go:build !cgo

package engine

// heapCost is the memory that a byte of Pebble's cache takes. Without cgo it is in Go's heap, and
// the garbage collector allows as much again.
const heapCost = 2
