package scaling

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const bulkValueBytes, bulkPuts = 2 << 10, 128

// startOnSmallVolumes starts six members with three replicas. Each volume would reject puts at 70% of the store: the reserve and
// the WAL take 5/16 of a small one.
func startOnSmallVolumes(t *testing.T) *store {
	spec := threeReplicas(6)
	spec.HawserFlags = append(spec.HawserFlags, "--quota-backend-bytes=0")
	s := startStore(t, spec)
	// A member whose data is in memory would put its scratch files on a disk, if TMPDIR named one.
	defer t.Setenv("TMPDIR", os.TempDir())
	t.Setenv("TMPDIR", "/dev/shm")
	fits := s.mib * 7 / 10
	for _, m := range s.Members {
		s.mount(m, fits+min(fits*5/11, int(diskspace.IsClear(diskspace.Reserve)>>20)))
	}
	return s
}

// bulkLoad writes the store in transactions through all members, and repeats none. order permutes the numbers of the keys.
func (s *store) bulkLoad(order func(i, keys int) int) {
	txns := s.mib << 20 / bulkValueBytes / bulkPuts
	s.check(harness.Each(s.ctx, 8, txns, func(ctx context.Context, client, i int) error {
		txn := &pb.TxnRequest{}
		for j := range bulkPuts {
			key := fmt.Appendf(nil, "/records/%09d", order(i*bulkPuts+j, txns*bulkPuts))
			txn.Success = append(txn.Success, harness.PutOp(key, harness.Value(bulkValueBytes)))
		}
		if _, err := pb.NewKVClient(s.Pool.Conn(client)).Txn(ctx, txn); err != nil {
			return fmt.Errorf("transaction %d of %d: %w", i, txns, err)
		}
		return nil
	}))
}

func ascending(i, _ int) int { return i }

// shuffled multiplies by a prime above any number of keys.
func shuffled(i, keys int) int { return i * 2654435761 % keys }

// Volumes this full keep more ranges than members, for the sake of their snapshots.
func TestALoadThatNoVolumeHoldsSpreadsAsItArrives(t *testing.T) {
	for name, order := range map[string]func(int, int) int{"ascending": ascending, "shuffled": shuffled} {
		t.Run(name, func(t *testing.T) {
			s := startOnSmallVolumes(t)
			s.wantShares(s.copying("the load", 3*s.mib, func() { s.bulkLoad(order) }), equalVolumes)
		})
	}
}

// run runs a command of the binary against the first member.
func (s *store) run(args ...string) {
	s.t.Helper()
	out, err := exec.CommandContext(s.ctx, os.Getenv("HAWSER_BINARY"), append(args, "--endpoints", s.Members[0].ClientURL())...).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%q: %v:\n%s", args, err, out)
	}
}

func TestAStoreThatNoVolumeHoldsIsCopied(t *testing.T) {
	source, dir := startOnSmallVolumes(t), t.TempDir()
	source.bulkLoad(ascending)
	source.run("backup", "create", filepath.Join(dir, "backups"))
	source.run("snapshot", "save", filepath.Join(dir, "snapshot.db"))
	standby := startOnSmallVolumes(t)
	standby.wantShares(standby.copying("the first copy", 3*source.mib, func() {
		standby.run("follow", "start", "--source", source.Members[0].ClientURL(), "--wait")
	}), equalVolumes)
	standby.run("follow", "promote") // It compares all keys.
}
