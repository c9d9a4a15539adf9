package main

import (
	"testing"

	"google.golang.org/grpc/mem"
)

func TestPooledBuffersFitTheirMessages(t *testing.T) {
	for size := 1<<10 + 1; size < 1<<20; size *= 2 {
		if got := cap(*mem.DefaultBufferPool().Get(size)); got > 2*size {
			t.Errorf("a message of %d bytes gets a buffer of %d", size, got)
		}
	}
}
