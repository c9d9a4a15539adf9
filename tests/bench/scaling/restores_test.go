package scaling

import (
	"bufio"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	// A volume of tightVolumeMiB keeps a quarter as its reserve, so it fits 70% of tightDataMiB. With three replicas on six members,
	// each holds half.
	tightDataMiB, tightVolumeMiB = 400, 373
	tightValueBytes              = 8 << 10
	tightZones                   = "aabbcc"
)

// tightStore is six members on volumes that are smaller than their data.
type tightStore struct {
	*store
	// digest is that of the imported file.
	digest string
}

// hawser returns a command that ends with the test.
func (s *tightStore) hawser(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.ctx, os.Getenv("HAWSER_BINARY"), args...)
	cmd.Env = child.Environ()
	return cmd
}

func (s *tightStore) run(args ...string) {
	s.t.Helper()
	if out, err := s.hawser(args...).CombinedOutput(); err != nil {
		s.t.Fatalf("hawser %q: %v\n%s", args, err, out)
	}
}

func (s *tightStore) endpoints() string { return "--endpoints=" + s.Members[0].ClientURL() }

// writeFile writes records whose values do not compress.
func (s *tightStore) writeFile(path string) {
	file, err := os.Create(path)
	s.check(err)
	sum, random, value := sha256.New(), rand.NewChaCha8([32]byte{}), make([]byte, tightValueBytes*3/4)
	out := bufio.NewWriter(io.MultiWriter(file, sum))
	for i := range tightDataMiB << 20 / tightValueBytes {
		_, _ = random.Read(value) // It never fails.
		fmt.Fprintf(out, "{\"key\":\"/data/%07d\",\"value\":\"%s\"}\n", i, base64.StdEncoding.EncodeToString(value))
	}
	s.check(out.Flush())
	s.check(file.Close())
	s.digest = fmt.Sprintf("%x", sum.Sum(nil))
}

// newVolume mounts an empty volume, and returns a data directory on it.
func (s *tightStore) newVolume(t *testing.T, mib int) string {
	dir := t.TempDir()
	s.check(unix.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%dm,mode=700", mib)))
	t.Cleanup(func() { s.check(unix.Unmount(dir, unix.MNT_DETACH)) })
	return filepath.Join(dir, "data")
}

func (s *tightStore) stop() {
	for _, m := range s.Members {
		m.Kill()
	}
}

// restoreFlags describe a member of the new cluster to an offline command.
func (s *tightStore) restoreFlags(m *processes.Member, dir string) []string {
	var members []string
	for _, other := range s.Members {
		members = append(members, other.Name+"="+other.PeerURL())
	}
	return []string{
		"--name", m.Name, "--data-dir", dir, "--replicas", "3", "--initial-cluster", strings.Join(members, ","),
		"--initial-advertise-peer-urls", m.PeerURL(), "--initial-cluster-token", s.Dir,
	}
}

// start starts the members on some directories.
func (s *tightStore) start(dirs []string, flags ...string) {
	for i, m := range s.Members {
		m.Flags = append([]string{"--data-dir", dirs[i], "--zone", tightZones[i : i+1]}, flags...)
		s.check(m.Start())
	}
	s.check(s.Await(s.ctx, s.Members...))
}

func (s *tightStore) wantExportEqual() {
	s.t.Helper()
	sum, export := sha256.New(), s.hawser("export", "--prefix", "/data/", s.endpoints())
	var stderr strings.Builder
	export.Stdout, export.Stderr = sum, &stderr
	if err := export.Run(); err != nil || fmt.Sprintf("%x", sum.Sum(nil)) != s.digest {
		s.t.Fatalf("the export differs from the file: %v\n%s", err, &stderr)
	}
}

// wantRestored checks that the cluster has the file's data, and comes to rest without a copy. It must be even, and accept puts.
func (s *tightStore) wantRestored() {
	s.t.Helper()
	s.wantExportEqual()
	var status *adminpb.ClusterStatusResponse
	s.check(harness.Retry(s.ctx, time.Second, func() (err error) {
		status, err = s.Admin().ClusterStatus(s.ctx, &adminpb.ClusterStatusRequest{})
		if err == nil && (status.Bytes == nil || status.Jobs == nil || status.GetJobs() > 0) {
			return fmt.Errorf("not at rest: %v", status)
		}
		return err
	}))
	plan, err := s.Admin().PlanRebalance(s.ctx, &adminpb.PlanRebalanceRequest{})
	s.check(err)
	if strings.Contains(plan.String(), "target_node_id") {
		s.t.Errorf("a rebalance would move data: %v", plan)
	}
	s.wantShares(status, equalVolumes) // Volumes this full keep more ranges than members, for the sake of their snapshots.
	ranges, err := s.Admin().ListRanges(s.ctx, &adminpb.ListRangesRequest{})
	s.check(err)
	for _, r := range ranges.Ranges {
		for _, replica := range r.Desc.Replicas {
			if replica.ReplicaId > 3 {
				s.t.Errorf("%v has moved", r.Desc)
			}
		}
	}
	s.check(harness.Retry(s.ctx, time.Second, func() error { return harness.Put(s.ctx, s.Conns[0], []byte("/written"), 1) }))
}

func TestDatasetLargerThanAnyVolumeIsRestoredEachWay(t *testing.T) {
	spec := threeReplicas(6)
	spec.HawserFlags = append(spec.HawserFlags, "--memory-limit-bytes", "256MiB")
	s, outside := &tightStore{store: startStore(t, spec)}, t.TempDir()
	file, backups, snapshot := filepath.Join(outside, "data.jsonl"), filepath.Join(outside, "backups"), filepath.Join(outside, "snapshot.db")
	s.writeFile(file)
	// each runs a step in which the stopped members get empty volumes.
	each := func(name string, step func(t *testing.T, dirs []string)) {
		s.stop()
		passed := t.Run(name, func(sub *testing.T) {
			s.t = sub
			defer func() { s.t = t }()
			var dirs []string
			for range s.Members {
				dirs = append(dirs, s.newVolume(sub, tightVolumeMiB))
			}
			defer s.stop()
			step(sub, dirs)
		})
		if !passed {
			t.FailNow()
		}
	}
	offline := func(dirs []string, args ...string) {
		for i, m := range s.Members {
			s.run(slices.Concat(args, s.restoreFlags(m, dirs[i]))...)
		}
	}

	each("import", func(_ *testing.T, dirs []string) {
		s.start(dirs)
		s.run("import", file, s.endpoints())
		s.wantExportEqual()
		s.run("backup", "create", backups, s.endpoints())
		s.run("snapshot", "save", snapshot, s.endpoints())
	})
	each("too small a volume", func(t *testing.T, _ []string) {
		dir := s.newVolume(t, tightDataMiB/2)
		out, err := s.hawser(slices.Concat([]string{"backup", "restore", backups}, s.restoreFlags(s.Members[0], dir))...).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "this member's share takes about") || strings.Contains(string(out), "loading") {
			t.Errorf("%v: %s", err, out)
		}
	})
	each("snapshot restore", func(_ *testing.T, dirs []string) {
		args := []string{"snapshot", "restore", snapshot}
		for i, m := range s.Members {
			args = append(args, "--member-label", m.Name+":zone="+tightZones[i:i+1])
		}
		offline(dirs, args...)
		s.start(dirs)
		s.wantRestored()
	})
	each("restore-from", func(_ *testing.T, dirs []string) {
		s.start(dirs, "--restore-from", backups)
		s.wantRestored()
	})
	each("restore-from with join", func(_ *testing.T, dirs []string) {
		var seeds []string
		for _, m := range s.Members {
			seeds = append(seeds, m.PeerURL())
		}
		s.start(dirs, "--restore-from", backups, "--initial-cluster=", "--join", strings.Join(seeds, ","))
		s.wantRestored()
	})
	each("backup restore and recover", func(t *testing.T, dirs []string) {
		offline(dirs, "backup", "restore", backups)
		s.start(dirs)
		s.wantRestored()

		// One zone is lost. The others serve their directories from their own volumes.
		for _, m := range s.Members {
			s.check(m.Terminate(s.ctx))
		}
		args := []string{"recover", "apply"}
		var servers []*child.Process
		for i, m := range s.Members[:4] {
			var log child.Log
			cmd := s.hawser("recover", "serve", "--data-dir", dirs[i], "--listen-peer-urls", m.PeerURL(), "--allow-anonymous")
			cmd.Stdout, cmd.Stderr = &log, &log
			server, err := child.Supervise(cmd)
			s.check(err)
			defer server.Kill()
			s.check(harness.Retry(s.ctx, 50*time.Millisecond, func() error {
				if server.Running() && !strings.Contains(log.String(), "Serving") {
					return fmt.Errorf("%s does not serve its directory: %s", m.Name, log.String())
				}
				return nil
			}))
			servers, args = append(servers, server), append(args, m.PeerURL())
		}
		for i := range dirs {
			dirs[i] = s.newVolume(t, tightVolumeMiB)
		}
		offline(dirs, args...)
		for _, server := range servers {
			s.check(server.Terminate(s.ctx))
		}
		s.start(dirs)
		s.wantRestored()
	})
}
