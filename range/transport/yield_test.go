package transport

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestAppendYieldingAppends(t *testing.T) {
	src := make([]byte, 2*yieldBytes+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(src) // never fails
	for _, size := range []int{0, yieldBytes, yieldBytes + 1, len(src)} {
		for _, dst := range [][]byte{nil, []byte("head"), make([]byte, 4, 4+size)} {
			if got := appendYielding(dst, src[:size]); !bytes.Equal(got, slices.Concat(dst, src[:size])) {
				t.Errorf("%d bytes after %d are wrong", size, len(dst))
			}
		}
	}
}
