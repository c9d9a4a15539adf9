//go:build !linux

package sendlimit

import (
	"errors"
	"syscall"
)

func read(syscall.RawConn) state { return state{} }

func limitBuffer(syscall.RawConn, int) bool { return false }

func limitUnsent(syscall.RawConn, int) {}

func writeRecord(syscall.RawConn, []byte) (int, error) { return 0, errors.ErrUnsupported }
