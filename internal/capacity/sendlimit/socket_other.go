//go:build !linux

package sendlimit

import "net"

// Limit returns the connection as it is.
func (l *Limiter) Limit(conn net.Conn) net.Conn { return conn }
