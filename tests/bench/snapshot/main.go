// Command snapshot measures saving and restoring snapshots and backups, on etcd and on Hawser in
// turn, and compares both with loading the same data through the API. It needs Linux.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	valueBytes = 4096
	// probeInterval is the pause between the requests of the client whose latency is measured.
	probeInterval = 5 * time.Millisecond
)

type options struct {
	hawser, dir, sizes string
	stores, methods    []string
	restore, idle      bool
	members, clients   int
	baseline           time.Duration
}

// store is a server and the program that restores its snapshots.
type store struct{ name, server, restorer string }

func main() {
	var o options
	flag.StringVar(&o.hawser, "hawser", filepath.Join("bin", "hawser"), "binary of hawser")
	flag.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for the data; it needs six times the largest size per member")
	flag.StringVar(&o.sizes, "megabytes", "500,5000", "sizes of the data")
	flag.IntVar(&o.members, "members", 1, "members of the cluster")
	flag.IntVar(&o.clients, "clients", 64, "puts in flight while loading")
	flag.DurationVar(&o.baseline, "baseline", 20*time.Second, "how long latency is measured before each save")
	stores := flag.String("stores", "etcd,hawser", "stores to measure")
	methods := flag.String("methods", "backup,snapshot", "ways to save the data; etcd has only snapshots")
	flag.BoolVar(&o.restore, "restore", true, "measure restores too")
	flag.BoolVar(&o.idle, "idle", false, "run the backup command at idle priority (needs chrt)")
	flag.Parse()
	o.stores, o.methods = strings.Split(*stores, ","), strings.Split(*methods, ",")
	harness.Main("snapshot", func(ctx context.Context, _ []string) error { return run(ctx, o) })
}

func storeNamed(o options, name string) (store, error) {
	switch name {
	case "etcd":
		etcd, etcdErr := etcdtools.Server.Build()
		etcdutl, err := etcdtools.Etcdutl.Build()
		return store{name, etcd, etcdutl}, errors.Join(etcdErr, err)
	case "hawser":
		hawser, err := filepath.Abs(o.hawser)
		return store{name, hawser, hawser}, err
	}
	return store{}, fmt.Errorf("-stores: %q is not etcd or hawser", name)
}

func run(ctx context.Context, o options) error {
	var stores []store
	for _, name := range o.stores {
		s, err := storeNamed(o, name)
		if err != nil {
			return err
		}
		stores = append(stores, s)
	}
	if slices.ContainsFunc(o.methods, func(m string) bool { return m != "snapshot" && m != "backup" }) {
		return errors.New("-methods takes snapshot and backup")
	}
	if err := os.MkdirAll(o.dir, 0o700); err != nil {
		return err
	}
	fmt.Println("| Store | Method | Data | Load | Save (rate against load) | Restore (rate against load) | Extra memory, server | " +
		"Peak memory, backup command | Peak memory, restore | Put p99, before | Put p99, during save | Put p99, until the last byte | Slowest put |")
	fmt.Println("|---|---|---|---|---|---|---|---|---|---|---|---|---|")
	for size := range strings.SplitSeq(o.sizes, ",") {
		megabytes, err := strconv.Atoi(size)
		if err != nil || megabytes < 1 {
			return fmt.Errorf("-megabytes: %q is not a positive number", size)
		}
		for _, s := range stores {
			results, err := measure(ctx, o, s, int64(megabytes)*1e6/valueBytes)
			if err != nil {
				return fmt.Errorf("%s with %d MB: %w", s.name, megabytes, err)
			}
			for _, r := range results {
				fmt.Printf("| %s | %s | %d MB | %s |\n", s.name, r.method, megabytes, r.figures())
			}
		}
	}
	return nil
}

// result has zeros for what was not measured.
type result struct {
	method                                    string
	load, save, restore, p99Before, p99During time.Duration
	// p99Transfer leaves out the fsync with which the client ends a snapshot. Here it goes to the
	// server's disk, which no server can prevent.
	p99Transfer, slowest              time.Duration
	serverKiB, commandKiB, restoreKiB int64
}

func (r *result) figures() string {
	timed := func(d time.Duration) string {
		if d == 0 {
			return "-"
		}
		return fmt.Sprintf("%.1f s (%.1fx)", d.Seconds(), r.load.Seconds()/d.Seconds())
	}
	peak := func(kib int64) string {
		if kib == 0 {
			return "-"
		}
		return fmt.Sprintf("%d MiB", kib>>10)
	}
	latency := func(d time.Duration) string {
		if d == 0 {
			return "-"
		}
		return fmt.Sprintf("%.1f ms (%.1fx)", d.Seconds()*1e3, d.Seconds()/r.p99Before.Seconds())
	}
	return fmt.Sprintf("%.1f s | %s | %s | %d MiB | %s | %s | %.1f ms | %s | %s | %.0f ms", r.load.Seconds(), timed(r.save), timed(r.restore),
		r.serverKiB>>10, peak(r.commandKiB), peak(r.restoreKiB), r.p99Before.Seconds()*1e3, latency(r.p99During), latency(r.p99Transfer), r.slowest.Seconds()*1e3)
}

// measure loads one cluster, saves it by each method, stops it, and restores what was saved.
func measure(ctx context.Context, o options, s store, keys int64) (results []*result, err error) {
	for _, method := range o.methods {
		if method == "snapshot" || s.name != "etcd" {
			results = append(results, &result{method: method})
		}
	}
	if len(results) == 0 {
		return nil, nil
	}
	dir, err := os.MkdirTemp(o.dir, "snapshot")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if err := loadAndSave(ctx, o, s, dir, keys, results); err != nil || !o.restore {
		return results, err
	}
	for _, r := range results {
		saved, restored := filepath.Join(dir, r.method), filepath.Join(dir, "restored")
		r.restore, err = timeOf(func() (err error) {
			r.restoreKiB, err = execute(ctx, s.restorer, r.method, "restore", saved, "--data-dir", restored)
			return err
		})
		if err := errors.Join(err, os.RemoveAll(saved), os.RemoveAll(restored)); err != nil {
			return nil, err
		}
	}
	return results, nil
}

func loadAndSave(ctx context.Context, o options, s store, dir string, keys int64, results []*result) error {
	cluster, err := harness.Start(ctx, processes.Options{
		Binary: s.server, Dir: dir, Members: o.members, Flags: []string{"--quota-backend-bytes", "1099511627776"},
	})
	if err != nil {
		return err
	}
	defer cluster.Stop()
	member, conn := cluster.Members[0], cluster.Conns[0]
	loading, err := timeOf(func() error { return load(ctx, pb.NewKVClient(conn), keys, o.clients) })
	if err != nil {
		return err
	}
	for _, r := range results {
		r.load = loading
		puts, _, err := probe(ctx, member, func() error { <-time.After(o.baseline); return nil })
		if err != nil {
			return err
		}
		r.p99Before = percentile(puts, 99)
		path := filepath.Join(dir, r.method)
		var received time.Time
		work := func() (err error) {
			received, err = save(ctx, pb.NewMaintenanceClient(conn), path)
			return err
		}
		if r.method == "backup" {
			work = func() (err error) {
				command := []string{s.restorer, "backup", "create", path, "--endpoints", member.ClientURL()}
				if o.idle {
					command = append([]string{"chrt", "--idle", "0"}, command...)
				}
				r.commandKiB, err = execute(ctx, command[0], command[1:]...)
				return err
			}
		}
		puts, r.serverKiB, err = probe(ctx, member, func() (err error) {
			r.save, err = timeOf(work)
			return err
		})
		if err != nil {
			return err
		}
		r.p99During, r.slowest = percentile(puts, 99), percentile(puts, 100)
		r.p99Transfer = percentile(slices.DeleteFunc(puts, func(s sample) bool { return s.ended.After(received) }), 99)
	}
	return nil
}

// execute runs a command and returns its peak resident memory.
func execute(ctx context.Context, binary string, args ...string) (peakKiB int64, _ error) {
	cmd := exec.CommandContext(ctx, binary, args...)
	if output, err := cmd.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("%s: %w\n%s", cmd, err, output)
	}
	return int64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss), nil
}

func timeOf(work func() error) (time.Duration, error) {
	start := time.Now()
	err := work()
	return time.Since(start), err
}

// load puts incompressible values. Key order differs from revision order, as in real data.
func load(ctx context.Context, kv pb.KVClient, keys int64, clients int) error {
	return harness.Each(ctx, clients, int(keys), func(ctx context.Context, _, i int) error {
		value := make([]byte, valueBytes)
		_, _ = rand.Read(value) // It never fails.
		_, err := kv.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "/data/%016x", uint64(i+1)*0x9e3779b97f4a7c15), Value: value})
		return err
	})
}

// save writes a snapshot as etcdctl does, and returns when its last byte was received.
func save(ctx context.Context, maintenance pb.MaintenanceClient, path string) (received time.Time, _ error) {
	file, err := os.Create(path)
	if err != nil {
		return received, err
	}
	defer file.Close()
	stream, err := maintenance.Snapshot(ctx, &pb.SnapshotRequest{})
	for err == nil {
		var chunk *pb.SnapshotResponse
		if chunk, err = stream.Recv(); err == nil {
			_, err = file.Write(chunk.Blob)
		}
	}
	if !errors.Is(err, io.EOF) {
		return received, err
	}
	return time.Now(), file.Sync()
}

// sample is one put of the probe.
type sample struct {
	ended   time.Time
	latency time.Duration
}

func percentile(samples []sample, percent float64) time.Duration {
	var all []time.Duration
	for _, s := range samples {
		all = append(all, s.latency)
	}
	return harness.Sorted(all).Percentile(percent / 100)
}

// probe makes small puts on its own connection while work runs. It returns their latencies and
// the largest growth of the member's resident memory.
func probe(ctx context.Context, member *processes.Member, work func() error) (puts []sample, extraKiB int64, err error) {
	conn, err := member.Conn()
	if err != nil {
		return nil, 0, err
	}
	defer conn.Close()
	put := func() error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("/probe")})
		return err
	}
	before, err := member.Usage()
	if err = errors.Join(err, put()); err != nil { // The first put connects.
		return nil, 0, err
	}
	done := make(chan error, 1)
	go func() { done <- work() }()
	for {
		latency, putErr := timeOf(put)
		now, err := member.Usage()
		if err = errors.Join(putErr, err); err != nil {
			return nil, 0, errors.Join(err, <-done)
		}
		puts, extraKiB = append(puts, sample{time.Now(), latency}), max(extraKiB, (now.ResidentBytes-before.ResidentBytes)>>10)
		select {
		case err := <-done:
			return puts, extraKiB, err
		case <-time.After(probeInterval):
		}
	}
}
