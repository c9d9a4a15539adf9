//go:build !linux

package linkqueue

import (
	"errors"
	"syscall"
)

func read(syscall.RawConn) (_ state, ok bool) { return state{}, false }

func limitBuffer(syscall.RawConn, int) bool { return false }

func limitUnsent(syscall.RawConn, int) {}

func writeRecord(syscall.RawConn, []byte) (int, error) { return 0, errors.ErrUnsupported }
