//go:build cgo

package engine

// heapCost is the memory that a byte of Pebble's cache takes. With cgo it is outside Go's heap.
const heapCost = 1
