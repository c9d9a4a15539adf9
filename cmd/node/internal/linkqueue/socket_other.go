//go:build !linux

package linkqueue

import "syscall"

func read(syscall.RawConn) (_ state, ok bool) { return state{}, false }

func limitBuffer(syscall.RawConn, int) bool { return false }

func limitUnsent(syscall.RawConn, int) {}
