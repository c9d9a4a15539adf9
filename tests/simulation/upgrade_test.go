package simulation

import "testing"

func TestUpgradeUnderFaults(t *testing.T) {
	simulate(t, func(seed uint64) Options { return plain(seed, oldVersion, deposals) }, 10, 2)
}
