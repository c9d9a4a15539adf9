package main

import (
	"testing"

	"github.com/hawser-kv/hawser/proxy/inspect"
)

func TestSizeTexts(t *testing.T) {
	for _, tc := range []struct {
		bytes          uint64
		rounded, exact string
	}{
		{0, "0 B", "0"},
		{10<<10 - 1, "10239 B", "10239"},
		{10 << 10, "10 KiB", "10KiB"},
		{5 << 20, "5120 KiB", "5MiB"},
		{64<<20 + 1024, "64 MiB", "65537KiB"},
		{1 << 50, "1024 TiB", "1024TiB"},
		{1<<64 - 1, "16383 PiB", "18446744073709551615"},
	} {
		if rounded, exact := sizeText(tc.bytes), inspect.SizeText(tc.bytes); rounded != tc.rounded || exact != tc.exact {
			t.Errorf("%+v: got %q and %q", tc, rounded, exact)
		}
	}
}
