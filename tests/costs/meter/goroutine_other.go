//go:build !amd64 && !arm64

package meter

func goroutineAddress() uintptr { panic("meter: only amd64 and arm64 are supported") }
