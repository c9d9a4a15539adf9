package simulation

import (
	"bytes"
	"fmt"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// useWideLease asks for a tenant's secret, or for a lease outside its block: as root, which may, or as a
// stranger. It then checks whose the earlier ones are, whatever sequencer has granted them (R15).
func (l *landlord) useWideLease(n *simNode, t *placementpb.Tenant) {
	w := l.w
	if len(t.LeaseSecret) == 0 || w.rng.IntN(8) == 0 {
		l.change(n, tenancy.AddLeaseSecret(t))
		return
	}
	if known := l.secrets[t.Id]; known != nil && !bytes.Equal(known, t.LeaseSecret) {
		w.failed(fmt.Errorf("the lease secret of tenant %s has changed (R15)", t.Name))
	}
	l.secrets[t.Id] = t.LeaseSecret
	user := []string{"root", "root", "stranger"}[w.rng.IntN(3)]
	stored := tenancy.LeaseMappingOf(t).Stored(-1 - w.rng.Int64N(4)) // all tenants use the same few
	l.wide.Set(stored, t.Id)
	granted, listed := n.asks(), n.asks()
	n.front().Client.GrantLease(user, t.Id, stored, leaseTTL, func(a *placementpb.LeaseAnswer, err error) {
		if granted(); err == nil && !a.Refused && user != "root" {
			w.failed(fmt.Errorf("a stranger was granted a wide lease of tenant %s (R15)", t.Name))
		}
	})
	n.front().Client.ListLeases(func(all *placementpb.LeaseListed, _ error) {
		listed()
		records := tenancy.LeaseOwnersFromColumn(all.GetLeases(), all.GetTenants())
		for _, id := range all.GetLeases() {
			if records[id] != l.wide[id] {
				w.failed(fmt.Errorf("lease %x records tenant %d, and was granted for %d (R15)", id, records[id], l.wide[id]))
			}
		}
	})
}
