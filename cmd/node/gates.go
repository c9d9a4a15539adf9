package node

import (
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/forward"
	"github.com/hawser-kv/hawser/proxy/move"
	"github.com/hawser-kv/hawser/proxy/standby"
	"github.com/hawser-kv/hawser/proxy/tenantapi"
)

// AddOns returns what a node adds to etcd's API: the gates of a follower, of tenants and of their moves. Its lists are
// the one place that has the order of the gates. The interceptor applies the user limit before them, and the router and
// the range have the remaining rows of "The gates of a write" in ARCHITECTURE.md.
//
// To add a rule for writes, write a proxy.KeyGate in the package that owns its subject, and list it here. Behind
// Translate it has the stored keys, and before Admit a write that it rejects has not waited for a turn.
func AddOns(cluster *standby.Gate, open *move.Moves) func(*proxy.Config) proxy.AddOns {
	return func(c *proxy.Config) proxy.AddOns {
		follower := forward.New(c, cluster)
		tenants := tenantapi.New(c, cluster)
		moves := move.NewGates(c, open)

		// A write that a follower forwards is stored here too, so it passes the quotas on its way to the source.
		forwardedWrite := []proxy.KeyGate{
			tenants.Count,
			moves.Keys,
			proxy.RetryAfterOutage,
			proxy.Translate,
			tenants.CheckImport,
			proxy.ChargePrefixQuotaRemote,
			proxy.CheckQuota,
		}
		return proxy.AddOns{
			Withhold:     follower.Withhold,
			UnaryChecks:  []proxy.Check{tenants.CheckMethod, tenants.CheckDeparture},
			StreamChecks: []proxy.Check{tenants.CheckMethod},

			Write: []proxy.KeyGate{
				follower.Write(forwardedWrite...),
				tenants.Count,
				moves.Keys,
				proxy.RetryAfterOutage,
				proxy.Translate,
				tenants.CheckImport,
				proxy.ChargePrefixQuota,
				proxy.Admit,
				proxy.CheckQuota,
				proxy.Execute,
			},
			Read: []proxy.KeyGate{
				follower.Read,
				tenants.Count,
				moves.Keys,
				proxy.RetryAfterOutage,
				proxy.Translate,
				proxy.Admit,
				proxy.Execute,
			},
			RangeStream: []proxy.KeyGate{
				follower.Stream,
				tenants.Count,
				moves.Keys,
				proxy.RetryAfterOutage,
				proxy.Translate,
				proxy.Admit,
				tenants.StreamAfterCreation,
				proxy.ExecuteStream,
			},
			Compaction: []proxy.KeyGate{
				follower.Compaction(moves.Compaction, proxy.RetryAfterOutage),
				moves.Compaction,
				proxy.RetryAfterOutage,
				proxy.AdmitCompaction,
				proxy.ExecuteCompaction,
			},

			Lease:      []proxy.LeaseGate{follower.Lease, moves.Lease, tenants.CheckLeaseFence, tenants.TakeListTurn},
			Renewal:    []proxy.RenewalGate{follower.Renewal, moves.Renewal},
			AuthChange: []proxy.AuthChangeGate{follower.AuthChange},
			Login:      []proxy.LoginGate{follower.Login},
			Snapshot:   []proxy.SnapshotGate{tenants.ConfirmSnapshot, tenants.TakeSnapshotTurn},
			Status:     []proxy.StatusAmender{tenants.Status, moves.Status},
			Watch:      moves.Watch,

			Tenants: tenants.Admin(), Backups: tenants.Backups(), Follow: tenants.Follow, Departures: tenants.Departures(),
		}
	}
}
