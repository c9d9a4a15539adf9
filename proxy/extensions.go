package proxy

import (
	"github.com/hawser-kv/hawser/internal/extension"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/router"
)

// authExtensions are what an Auth and its tokens offer beyond their released interfaces. Each may be nil.
type authExtensions struct {
	floors       Floors
	moves        *Moves
	secretTokens auth.SecretTokens
}

func authExtensionsOf(a Auth, tokens auth.Tokens) (x authExtensions) {
	x.floors, _ = a.(Floors)
	x.secretTokens, _ = tokens.(auth.SecretTokens)
	if server, ok := a.(extension.MoveGates[Moves]); ok {
		x.moves = server.Moves()
	}
	return x
}

// extensions are the same for the parts of a Config.
type extensions struct {
	backups         BackupStorage
	snapshots       Snapshotter
	tenantSnapshots TenantSnapshotter
	hasher          CompactionHasher
	laggingAlarms   LaggingAlarms
	historyQuotas   extension.HistoryQuotas
}

func (c *Config) extensions() (x extensions) {
	x.backups, _ = c.Storage.(BackupStorage)
	x.snapshots, _ = c.Storage.(Snapshotter)
	x.tenantSnapshots, _ = c.Storage.(TenantSnapshotter)
	x.hasher, _ = c.Storage.(CompactionHasher)
	x.laggingAlarms, _ = c.Alarms.(LaggingAlarms)
	x.historyQuotas, _ = c.Policy.(extension.HistoryQuotas)
	return x
}

// The extensions that this package passes to those below it.
var (
	_ router.Confirmer                = routerFrontier{}
	_ extension.Advancer              = routerFrontier{}
	_ extension.Floored[router.Point] = backups{}
	_ extension.Floored[router.Point] = flooredPin{}
	_ extension.LeaseLister           = adminTenants{}
	_ extension.FetchPacer            = (*admission.Scanner)(nil)
	_ extension.OverloadPacer         = (*admission.Scanner)(nil)
)
