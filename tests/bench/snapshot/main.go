// Command snapshot measures saving and restoring snapshots on etcd and on Hawser in turn, and
// compares both with loading the same data through the API. It needs Linux.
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
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/etcdtools"
	"github.com/hawser-kv/hawser/tests/processes"
)

const (
	valueBytes = 4096
	// probeInterval is the pause between the requests of the client whose latency is measured.
	probeInterval = 5 * time.Millisecond
)

type options struct {
	hawser, dir, sizes string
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
	flag.DurationVar(&o.baseline, "baseline", 20*time.Second, "how long latency is measured before the save")
	flag.Parse()
	if err := run(context.Background(), o); err != nil {
		fmt.Fprintln(os.Stderr, "snapshot:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) error {
	etcd, etcdErr := etcdtools.Server.Build()
	etcdutl, etcdutlErr := etcdtools.Etcdutl.Build()
	hawser, err := filepath.Abs(o.hawser)
	if err := errors.Join(etcdErr, etcdutlErr, err, os.MkdirAll(o.dir, 0o700)); err != nil {
		return err
	}
	fmt.Println("| Store | Data | Load | Save | Restore | Extra memory, save | Peak memory, restore | Put p99, before | Put p99, during save |")
	fmt.Println("|---|---|---|---|---|---|---|---|---|")
	for size := range strings.SplitSeq(o.sizes, ",") {
		megabytes, err := strconv.Atoi(size)
		if err != nil || megabytes < 1 {
			return fmt.Errorf("-megabytes: %q is not a positive number", size)
		}
		for _, s := range []store{{"etcd", etcd, etcdutl}, {"Hawser", hawser, hawser}} {
			r, err := measure(ctx, o, s, int64(megabytes)*1e6/valueBytes)
			if err != nil {
				return fmt.Errorf("%s with %d MB: %w", s.name, megabytes, err)
			}
			timed := func(d time.Duration) string {
				return fmt.Sprintf("%.1f s (%.1fx)", d.Seconds(), r.load.Seconds()/d.Seconds())
			}
			fmt.Printf("| %s | %d MB | %.1f s | %s | %s | %d MiB | %d MiB | %.1f ms | %.1f ms |\n", s.name, megabytes, r.load.Seconds(),
				timed(r.save), timed(r.restore), r.saveKiB>>10, r.restoreKiB>>10, r.p99Before.Seconds()*1e3, r.p99During.Seconds()*1e3)
		}
	}
	return nil
}

type result struct {
	load, save, restore, p99Before, p99During time.Duration
	saveKiB, restoreKiB                       int64
}

func measure(ctx context.Context, o options, s store, keys int64) (r result, err error) {
	dir, err := os.MkdirTemp(o.dir, "snapshot")
	if err != nil {
		return r, err
	}
	defer os.RemoveAll(dir)
	cluster, err := processes.Start(ctx, processes.Options{
		Binary: s.server, Dir: dir, Members: o.members, Flags: []string{"--quota-backend-bytes", "1099511627776"},
	})
	if err != nil {
		return r, err
	}
	defer cluster.Close()
	member := cluster.Members[0]
	conn, err := member.Conn()
	if err != nil {
		return r, err
	}
	defer conn.Close()
	if r.load, err = timeOf(func() error { return load(ctx, pb.NewKVClient(conn), keys, o.clients) }); err != nil {
		return r, err
	}
	if r.p99Before, _, err = probe(ctx, member, func() error { <-time.After(o.baseline); return nil }); err != nil {
		return r, err
	}
	file := filepath.Join(dir, "snapshot.db")
	r.p99During, r.saveKiB, err = probe(ctx, member, func() (err error) {
		r.save, err = timeOf(func() error { return save(ctx, pb.NewMaintenanceClient(conn), file) })
		return err
	})
	if err != nil {
		return r, err
	}
	cluster.Close()
	restore := exec.CommandContext(ctx, s.restorer, "snapshot", "restore", file, "--data-dir", filepath.Join(dir, "restored"))
	var output strings.Builder
	restore.Stderr = &output
	if r.restore, err = timeOf(restore.Run); err != nil {
		return r, fmt.Errorf("restore: %w\n%s", err, output.String())
	}
	r.restoreKiB = int64(restore.ProcessState.SysUsage().(*syscall.Rusage).Maxrss)
	return r, nil
}

func timeOf(work func() error) (time.Duration, error) {
	start := time.Now()
	err := work()
	return time.Since(start), err
}

// load puts incompressible values. Key order differs from revision order, as in real data.
func load(ctx context.Context, kv pb.KVClient, keys int64, clients int) error {
	var next atomic.Int64
	var all sync.WaitGroup
	errs := make([]error, clients)
	for c := range clients {
		all.Go(func() {
			for i := next.Add(1); i <= keys && errs[c] == nil; i = next.Add(1) {
				value := make([]byte, valueBytes)
				_, _ = rand.Read(value) // It never fails.
				_, errs[c] = kv.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "/data/%016x", uint64(i)*0x9e3779b97f4a7c15), Value: value})
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

func save(ctx context.Context, maintenance pb.MaintenanceClient, path string) error {
	file, err := os.Create(path)
	if err != nil {
		return err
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
		return err
	}
	return file.Sync()
}

// probe makes small puts on its own connection while work runs. It returns their p99 latency and
// the largest growth of the member's resident memory.
func probe(ctx context.Context, member *processes.Member, work func() error) (p99 time.Duration, extraKiB int64, err error) {
	conn, err := member.Conn()
	if err != nil {
		return 0, 0, err
	}
	defer conn.Close()
	put := func() error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("/probe")})
		return err
	}
	before, err := residentKiB(member.Pid())
	if err = errors.Join(err, put()); err != nil { // The first put connects.
		return 0, 0, err
	}
	done := make(chan error, 1)
	go func() { done <- work() }()
	var latencies []time.Duration
	for {
		latency, putErr := timeOf(put)
		resident, err := residentKiB(member.Pid())
		if err = errors.Join(putErr, err); err != nil {
			return 0, 0, errors.Join(err, <-done)
		}
		latencies, extraKiB = append(latencies, latency), max(extraKiB, resident-before)
		select {
		case err := <-done:
			slices.Sort(latencies)
			return latencies[len(latencies)*99/100], extraKiB, err
		case <-time.After(probeInterval):
		}
	}
}

func residentKiB(pid int) (int64, error) {
	statm, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		return 0, err
	}
	var size, resident int64
	_, err = fmt.Sscan(string(statm), &size, &resident)
	return resident * int64(os.Getpagesize()) >> 10, err
}
