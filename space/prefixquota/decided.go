package prefixquota

import (
	"math"

	"github.com/hawser-kv/hawser/background"
)

// This file has the gate whose Cluster has Exceeded. An account then holds nothing, or too much.

// decide is measure for such a gate.
func (g *Gate) decide(t *background.Task, accounts []*account) []*Amount {
	prefixes, begun := make([][]byte, len(accounts)), make([]measurement, len(accounts))
	for i, a := range accounts {
		prefixes[i], begun[i] = a.prefix, a.begin(true)
	}
	results := make([]*Amount, len(accounts))
	for i, exceeded := range g.cluster.Exceeded(t, prefixes) {
		if exceeded == nil {
			continue
		}
		if results[i] = new(Amount); *exceeded {
			results[i].Bytes = math.MaxInt64 / 2
		}
		accounts[i].measured(begun[i], *results[i])
	}
	return results
}

// clip makes each charge fit an empty account, and takes its second chance away.
func (t *table) clip(charges []charge) {
	for i := range charges {
		c := &charges[i]
		c.Bytes, c.key = min(c.Bytes, t.policy.Quotas[c.quota].GetBytes()), nil
	}
}
