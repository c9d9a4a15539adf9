//go:build amd64 || arm64

package meter

// goroutineAddress identifies the running goroutine. Parsing a stack trace at every step would be too slow.
func goroutineAddress() uintptr
