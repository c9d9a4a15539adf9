package compat

import (
	"context"
	"net/url"
	"testing"

	"github.com/hawser-kv/hawser/embed"
	"github.com/hawser-kv/hawser/embed/embedtest"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// Embedded is a server of package embed without a listener, called through its in-process client.
type Embedded struct{}

// Name implements Target.
func (Embedded) Name() string { return "embedded" }

// Start implements Target.
func (Embedded) Start(t testing.TB) Server {
	t.Helper()
	return embeddedServer{embedtest.Start(t, func(c *embed.Config) {
		// The reference has a quota in its status, and a client URL in its member list.
		c.QuotaBackendBytes, c.AdvertiseClientUrls = 2<<30, []url.URL{{Scheme: "http", Host: ports.Loopback(t)}}
	})}
}

type embeddedServer struct{ *embed.Server }

func (s embeddedServer) Endpoint() string     { return s.ClientAddr() }
func (s embeddedServer) LargeDeleteKeys() int { return shippedDeleteKeys }
func (s embeddedServer) Stop()                { _ = s.Close() } // embedtest reports the error.

func (s embeddedServer) Split(ctx context.Context, keys [][]byte) error {
	return hawserServer{admin: adminpb.NewAdminClient(s.Client().ActiveConnection())}.Split(ctx, keys)
}
