// Package transfer compares `hawser import` and `hawser export` with the fastest ways to fill and to read etcd.
package transfer

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/backup/records"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	prefix, prefixEnd = "/data/", "/data0"
	// txnKeys is etcd's default --max-txn-ops.
	txnKeys = 128
)

// record returns a key of 25 bytes, and a value of 100 bytes whose first half is random digits. The keys ascend with i.
func record(i int) (key, value []byte) {
	random := rand.NewPCG(uint64(i), 0)
	return fmt.Appendf(nil, "%s%012d/record", prefix, i), fmt.Appendf(nil, "%016x%016x%016x%052d", random.Uint64(), random.Uint64(), random.Uint64(), 0)
}

// WriteFile writes Sizes.Keys records for an import. The caller removes the file.
func WriteFile(r *harness.Run) (path string, _ error) {
	file, err := os.CreateTemp(r.Dir, "records")
	if err != nil {
		return "", err
	}
	lines := bufio.NewWriter(file)
	for i := range r.Keys {
		key, value := record(i)
		_, _ = lines.Write(records.AppendLine(lines.AvailableBuffer(), key, value)) // Flush returns the error.
	}
	return file.Name(), errors.Join(lines.Flush(), file.Sync(), file.Close())
}

// Command runs hawser against the first member.
func Command(ctx context.Context, r *harness.Run, c *harness.Cluster, args ...string) error {
	cmd := exec.CommandContext(ctx, r.Hawser, append(args, "--endpoints", c.Members[0].ClientURL())...)
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}
	return nil
}

// way is one way to move all records.
type way struct {
	name string
	run  func(context.Context, *harness.Cluster) error
}

// ImportAndExport moves Sizes.Keys records into and out of one member, and of three. Each way to load gets a new cluster,
// which rests for Sizes.Settle before it is read. etcd's figures are those of its best way in the round.
func ImportAndExport(ctx context.Context, r *harness.Run) error {
	file, err := WriteFile(r)
	defer os.Remove(file)
	if err != nil {
		return err
	}
	importing := way{"`hawser import`", func(ctx context.Context, c *harness.Cluster) error { return Command(ctx, r, c, "import", file) }}
	exporting := way{"`hawser export`", func(ctx context.Context, c *harness.Cluster) error {
		return Command(ctx, r, c, "export", "--prefix", prefix, os.DevNull)
	}}
	txns := transactions(r.Keys)
	loads := map[string][]way{harness.Etcd: {loading(txns, 64), importing}, harness.Hawser: {importing}}
	reads := map[string]way{harness.Etcd: streaming(r.Keys), harness.Hawser: exporting}
	for _, members := range []int{1, 3} {
		order := harness.Spec{Members: members}.Rivals()
		for range r.Rounds {
			for _, spec := range order {
				if err := measure(ctx, r, spec, loads[spec.Name], reads[spec.Name]); err != nil {
					return fmt.Errorf("%s: %w", spec.Name, err)
				}
			}
			slices.Reverse(order)
		}
	}
	return nil
}

// measure records one round of a system.
func measure(ctx context.Context, r *harness.Run, spec harness.Spec, loads []way, read way) error {
	rate := func(w way, c *harness.Cluster) (float64, error) {
		began := time.Now()
		err := w.run(ctx, c)
		perSecond := float64(r.Keys) / time.Since(began).Seconds()
		harness.Say("%s, members: %d, %s: %.0f keys a second", spec.Name, spec.Members, w.name, perSecond)
		return perSecond, err
	}
	var bestLoad, bestRead float64
	for _, load := range loads {
		err := r.AtOnce(ctx, []harness.Spec{spec}, func(all []*harness.Cluster) error {
			loaded, err := rate(load, all[0])
			if err = errors.Join(err, harness.Pause(ctx, r.Settle)); err != nil {
				return err
			}
			streamed, err := rate(read, all[0])
			bestLoad, bestRead = max(bestLoad, loaded), max(bestRead, streamed)
			return err
		})
		if err != nil {
			return err
		}
	}
	r.Compare(spec.Name, fmt.Sprintf("Keys loaded (members: %d)", spec.Members), bestLoad, harness.PerSecond)
	r.Compare(spec.Name, fmt.Sprintf("Keys exported or streamed (members: %d)", spec.Members), bestRead, harness.PerSecond)
	return nil
}

// transactions returns the puts of all records, which are thus made before the clock starts.
func transactions(keys int) (all []*pb.TxnRequest) {
	for i := range keys {
		if i%txnKeys == 0 {
			all = append(all, new(pb.TxnRequest))
		}
		last := all[len(all)-1]
		last.Success = append(last.Success, harness.PutOp(record(i)))
	}
	return all
}

func loading(txns []*pb.TxnRequest, clients int) way {
	return way{fmt.Sprintf("transactions from %d clients", clients), func(ctx context.Context, c *harness.Cluster) error {
		return harness.Each(ctx, clients, len(txns), func(ctx context.Context, _, i int) error {
			_, err := harness.Commit(ctx, c.Conns[0], txns[i])
			return err
		})
	}}
}

// streaming reads all keys with RangeStream, and writes them nowhere.
func streaming(keys int) way {
	return way{"RangeStream", func(ctx context.Context, c *harness.Cluster) error {
		return harness.StreamKeys(ctx, c.Conns[0], prefix, prefixEnd, keys)
	}}
}
