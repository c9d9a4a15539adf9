package expbackoff

import "errors"

// ErrConnecting marks the timeout of a call that had to wait for its TLS connection. The handshake goes on
// or is done, so the caller does better to repeat the call than to connect again.
var ErrConnecting = errors.New("timed out while connecting")

// maxRepeats ends Outlast on a connection that keeps breaking.
const maxRepeats = 5

// Outlast repeats a call while it fails with ErrConnecting.
func Outlast[Argument, Result any](call func(Argument) (Result, error), argument Argument) (Result, error) {
	for repeats := 0; ; repeats++ {
		result, err := call(argument)
		if repeats == maxRepeats || !errors.Is(err, ErrConnecting) {
			return result, err
		}
	}
}
