package certificates

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
)

// Fixed is a peernet.TLS whose certificates never change.
type Fixed struct{ AsClient, AsServer *tls.Config }

// Client returns the client's side of a connection.
func (f Fixed) Client(conn net.Conn, host string) *tls.Conn {
	config := f.AsClient.Clone()
	config.ServerName, config.NextProtos = cmp.Or(config.ServerName, host), []string{"h2"}
	return tls.Client(conn, config)
}

// Server returns the server's side of a connection.
func (f Fixed) Server(conn net.Conn) *tls.Conn { return tls.Server(conn, f.AsServer) }

// Current never ends.
func (Fixed) Current() context.Context { return context.Background() }
