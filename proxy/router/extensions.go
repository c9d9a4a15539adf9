package router

import "github.com/hawser-kv/hawser/internal/extension"

// extensions are what the parts of a Config offer beyond their released interfaces. Each may be nil.
type extensions struct {
	userLeases  extension.UserLeases
	compactions extension.TenantCompactions
	confirmer   Confirmer
	advancer    extension.Advancer
}

func extensionsOf(cfg *Config) (x extensions) {
	x.userLeases, _ = cfg.Leases.(extension.UserLeases)
	x.compactions, _ = cfg.Sequencer.(extension.TenantCompactions)
	x.confirmer, _ = cfg.Frontier.(Confirmer)
	x.advancer, _ = cfg.Frontier.(extension.Advancer)
	return x
}
