package compat

import (
	"fmt"
	"os"
	"testing"
)

func TestMain(m *testing.M) {
	code := m.Run()
	RemoveHawserBinary()
	os.Exit(code)
}

// quick returns the settings of `make test`: a fifth of the steps, on one layout.
func (s Settings) quick() Settings {
	s.Steps, s.Layouts = s.Steps/5, []int{7}
	return s
}

// TestEtcdEqualsEtcd validates the harness: two real etcds must never differ, or it compares what is a matter of time.
func TestEtcdEqualsEtcd(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	settings := ReadSettings(t)
	Campaign{Target: Etcd{}, Seed: settings.Seed, Steps: settings.Steps, Ranges: 1, Thorough: settings.Steps >= defaultSteps && settings.Seed == 1}.Run(t, settings)
}

// TestHawserEqualsEtcd is the promise: no answer tells Hawser from one etcd, whatever the number of ranges and while they are split.
func TestHawserEqualsEtcd(t *testing.T) {
	t.Parallel()
	settings := ReadSettings(t)
	if testing.Short() {
		settings = settings.quick()
	}
	for _, ranges := range settings.Layouts {
		t.Run(fmt.Sprintf("ranges=%d", ranges), func(t *testing.T) {
			t.Parallel()
			Campaign{Target: settings.Target, Seed: settings.Seed + uint64(ranges), Steps: settings.Steps, Ranges: ranges}.Run(t, settings)
		})
	}
}

// TestShippedServerEqualsEtcd has the shipped large-delete threshold, so its deletes write a tombstone for each key.
func TestShippedServerEqualsEtcd(t *testing.T) {
	t.Parallel()
	settings := ReadSettings(t)
	Campaign{Target: Hawser{Shipped: true}, Seed: settings.Seed + 4000, Steps: settings.Steps / 5, Ranges: 7}.Run(t, settings)
}

// TestProxyWithoutDataEqualsEtcd is the same promise for a server that reaches every range on another node: shorter, for only the way
// to the ranges is another.
func TestProxyWithoutDataEqualsEtcd(t *testing.T) {
	t.Parallel()
	settings := ReadSettings(t)
	settings.Layouts = []int{1, 20}
	if testing.Short() {
		settings = settings.quick()
	}
	for _, ranges := range settings.Layouts {
		t.Run(fmt.Sprintf("ranges=%d", ranges), func(t *testing.T) {
			t.Parallel()
			Campaign{Target: DatalessProxy{}, Seed: settings.Seed + 1000 + uint64(ranges), Steps: settings.Steps / 3, Ranges: ranges}.Run(t, settings)
		})
	}
}

// TestClusterEqualsEtcd is the same promise for three servers that are one etcd, whichever of them is asked. The reference has three
// members, too, and its clients stay with one: an etcd whose clients change members answers as Hawser's clients must not be answered
// (a watch begins at what the member knows, which may be old).
func TestClusterEqualsEtcd(t *testing.T) {
	t.Parallel()
	settings := ReadSettings(t)
	if testing.Short() {
		settings = settings.quick()
	}
	if settings.Target.Name() == (Etcd{}).Name() {
		t.Skip("it is about Hawser alone")
	}
	for _, ranges := range settings.Layouts {
		t.Run(fmt.Sprintf("ranges=%d", ranges), func(t *testing.T) {
			t.Parallel()
			Campaign{Target: HawserCluster{}, Reference: EtcdCluster{}, Seed: settings.Seed + 2000 + uint64(ranges), Steps: settings.Steps / 6, Ranges: ranges}.Run(t, settings)
		})
	}
}

// TestProxyEqualsEtcdUnderChurn is the same promise for `hawser proxy` while ranges split, move and merge. It needs nine processes, so
// only a run with HAWSER_COMPAT_OPS has it.
func TestProxyEqualsEtcdUnderChurn(t *testing.T) {
	settings := ReadSettings(t)
	if os.Getenv("HAWSER_COMPAT_OPS") == "" || settings.Target.Name() == (Etcd{}).Name() {
		t.Skip("`make compat` runs it")
	}
	Campaign{
		Target: ChurnedProxy{}, Reference: EtcdCluster{Members: churnedMembers}, Runner: RunnerOptions{NoCompactionHashes: true},
		Seed: settings.Seed + 3000, Steps: settings.Steps / 6, Ranges: 10,
	}.Run(t, settings)
}

// TestReplay runs the steps of a file that a failed run has written.
func TestReplay(t *testing.T) {
	settings := ReadSettings(t)
	if settings.Replay == "" {
		t.Skip("no HAWSER_COMPAT_REPLAY")
	}
	ops, err := ReadOps(settings.Replay)
	if err != nil {
		t.Fatal(err)
	}
	Campaign{Target: settings.Target}.Replay(t, settings, ops)
}
