//go:build !linux

package capacity

import "net"

// Limit returns the connection as it is.
func (l *SendLimiter) Limit(conn net.Conn) net.Conn { return conn }
