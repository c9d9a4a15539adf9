// Package tenantapi makes a server look like an etcd of its own to the users of a tenant (R15). It has the gates that
// reject the methods which know no tenants, count a tenant's calls, make its costly ones take turns, and show its own
// status. It also has the admin service's view of tenants, a tenant's backups, and the fence of a tenant that moves out (R20).
//
// Package tenant translates keys and lease ids, and package guard decides permissions. This one must never show a
// tenant's user anything of its neighbours.
package tenantapi

import (
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// Gates are a server's gates for the users of tenants. Each passes the calls of other users on untouched.
type Gates struct {
	*proxy.Config
	standby                  *standby.Gate
	metrics                  metrics
	listTurns, snapshotTurns turns
}

// New returns the gates of a server, and registers their metrics.
func New(c *proxy.Config, cluster *standby.Gate) *Gates {
	g := &Gates{Config: c, standby: cluster, metrics: metrics{Config: c}}
	c.Metrics.Registry().MustRegister(logging.Collector(g.metrics.collect))
	return g
}
