package scaling

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// store is a cluster of the shipped binary, for a test of `make large-stores`.
type store struct {
	*harness.Cluster
	t   *testing.T
	ctx context.Context
	// mib is the size that the test loads.
	mib int
}

func startStore(t *testing.T, spec harness.Spec) *store {
	mib, err := strconv.Atoi(os.Getenv("HAWSER_STORE_MIB"))
	if testing.Short() || err != nil {
		t.Skip("make large-stores runs it")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute+time.Duration(mib)*time.Second/4)
	t.Cleanup(cancel)
	spec.HawserFlags = append(spec.HawserFlags, "--accept-joins")
	run := harness.Run{Hawser: os.Getenv("HAWSER_BINARY"), Dir: os.TempDir()}
	s := &store{t: t, ctx: ctx, mib: mib}
	s.Cluster, err = run.Start(ctx, spec)
	s.check(err)
	t.Cleanup(func() {
		if s.Keep = t.Failed(); s.Keep {
			t.Logf("the logs are in %s", s.Dir)
		}
		s.Stop()
	})
	return s
}

func (s *store) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// ascendingKey has the namespaces of harness.Key, in order.
func (s *store) ascendingKey(i int) []byte {
	return fmt.Appendf(harness.Namespace(i*harness.Namespaces/largeValues(s.mib)), "pod-%09d", i)
}

// join starts a member without data, which adds itself or replaces its predecessor.
func (s *store) join(m *processes.Member) {
	m.Flags = []string{"--initial-cluster=", "--join", s.Members[0].PeerURL() + "," + s.Members[1].PeerURL()}
	s.check(m.Start())
}

func (s *store) growTo(members int) {
	before := len(s.Members)
	for len(s.Members) < members {
		m, err := s.NewMember()
		s.check(err)
		s.join(m)
	}
	s.check(s.Await(s.ctx, s.Members[before:]...))
}

// mount moves a member to a volume of its own.
func (s *store) mount(m *processes.Member, mib int) {
	dir := filepath.Join(s.Dir, m.Name)
	s.check(m.Terminate(s.ctx))
	s.check(os.Rename(dir, dir+".old"))
	s.check(os.Mkdir(dir, 0o700))
	s.check(unix.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%dm,mode=700", mib)))
	s.t.Cleanup(func() { s.check(unix.Unmount(dir, unix.MNT_DETACH)) })
	s.check(os.CopyFS(dir, os.DirFS(dir+".old")))
	s.check(os.RemoveAll(dir + ".old"))
	_, err := s.Restart(s.ctx, m)
	s.check(err)
}

// logged returns the matches of a pattern's group in a member's log.
func logged(m *processes.Member, pattern string) (found []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(m.Log(1<<30), -1) {
		found = append(found, match[1])
	}
	return found
}

// copiedMiB returns the uncompressed size of all snapshots so far.
func (s *store) copiedMiB() int {
	sum := 0
	for _, m := range s.Members {
		for _, text := range logged(m, `sent a snapshot.*"bytes": ?(\d+)`) {
			bytes, err := strconv.Atoi(text)
			s.check(err)
			sum += bytes
		}
	}
	return sum >> 20
}

// copying runs a step and waits for rest. The snapshots meanwhile may have at most some MiB.
func (s *store) copying(what string, mostMiB int, step func()) *adminpb.ClusterStatusResponse {
	s.t.Helper()
	before, began := s.copiedMiB(), time.Now()
	step()
	stepped := time.Since(began)
	st, err := awaitRest(s.ctx, s.Cluster)
	s.check(err)
	copied := s.copiedMiB() - before
	var held []string
	for _, n := range st.Nodes {
		held = append(held, fmt.Sprintf("%s=%d", n.Name, n.GetBytes()>>20))
	}
	slices.Sort(held)
	s.t.Logf("%s took %.0f s, and rest came after %.0f s: %d MiB copied, %d ranges, MiB on %s",
		what, stepped.Seconds(), (time.Since(began) - stillTime).Seconds(), copied, st.Ranges, held)
	if copied > mostMiB {
		s.t.Errorf("%s has copied %d MiB, want at most %d", what, copied, mostMiB)
	}
	return st
}

// wantEven is wantShares, and checks that there are no more ranges than members.
func (s *store) wantEven(st *adminpb.ClusterStatusResponse, volume func(name string) int) {
	s.t.Helper()
	if int(st.Ranges) > len(st.Nodes) {
		s.t.Errorf("%d members have %d ranges", len(st.Nodes), st.Ranges)
	}
	s.wantShares(st, volume)
}

// wantShares checks that each member has its share by the size of its volume. The planner leaves 8% or 32 MiB alone.
func (s *store) wantShares(st *adminpb.ClusterStatusResponse, volume func(name string) int) {
	s.t.Helper()
	var bytes, volumes float64
	for _, n := range st.Nodes {
		bytes += float64(n.GetBytes())
		volumes += float64(volume(n.Name))
	}
	for _, n := range st.Nodes {
		held, share := float64(n.GetBytes()), bytes*float64(volume(n.Name))/volumes
		if max(held-share, share-held) > max(share/10, 40<<20) {
			s.t.Errorf("%s holds %.0f MiB, and its share is %.0f", n.Name, held/(1<<20), share/(1<<20))
		}
	}
}

func equalVolumes(string) int { return 1 }

// write puts 256 B at a rate until stop is called, and meanwhile checks that no node is unfit.
func (s *store) write(perSecond int, key func() []byte) (stop func()) {
	ctx, cancel := context.WithCancel(s.ctx)
	var tasks sync.WaitGroup
	var written atomic.Int64
	tasks.Go(func() {
		harness.AtRate(ctx, perSecond, func(i int, _ time.Time) {
			if harness.Put(ctx, s.Pool.Conn(i), key(), 256) == nil {
				written.Add(1)
			}
		})
	})
	tasks.Go(func() {
		for harness.Pause(ctx, time.Second) == nil {
			st, _ := s.Admin().ClusterStatus(ctx, &adminpb.ClusterStatusRequest{}) // The next call may succeed.
			if i := slices.IndexFunc(st.GetNodes(), func(n *adminpb.NodeStatus) bool { return n.UnfitReason != "" }); i >= 0 {
				s.t.Errorf("%s is unfit: %v", st.Nodes[i].Name, st.Problems)
				return
			}
		}
	})
	stop = sync.OnceFunc(func() {
		cancel()
		if tasks.Wait(); written.Load() == 0 {
			s.t.Error("no put has succeeded")
		}
	})
	s.t.Cleanup(stop)
	return stop
}

// Each byte is written where its range is at that time, and may move about once as the shares change.
func TestNineMembersComeToRest(t *testing.T) {
	for _, order := range []string{"random", "ascending"} {
		t.Run(order, func(t *testing.T) {
			s := startStore(t, threeReplicas(9))
			key := scatteredKey
			if order == "ascending" {
				key = s.ascendingKey
			}
			s.wantEven(s.copying("the load", 4*s.mib, func() { s.check(fill(s.ctx, s.Pool, s.mib, key, sparseValue)) }), equalVolumes)
		})
	}
}

func TestThreeMembersGrowToNine(t *testing.T) {
	s := startStore(t, threeReplicas(3))
	s.copying("the load", 0, func() { s.check(fill(s.ctx, s.Pool, s.mib, scatteredKey, sparseValue)) })
	stop := s.write(50, func() []byte { return harness.Key(rand.IntN(20_000)) })
	// The new members' shares are 1.5 and 1 times the store.
	s.wantEven(s.copying("growing to six", 2*s.mib, func() { s.growTo(6) }), equalVolumes)
	s.wantEven(s.copying("growing to nine", 2*s.mib, func() { s.growTo(9) }), equalVolumes)
	stop()

	replaced := s.Members[4]
	s.wantEven(s.copying("a replacement", s.mib*2/5, func() {
		replaced.Kill()
		s.check(replaced.Wipe())
		s.join(replaced)
		s.check(s.Await(s.ctx, replaced))
	}), equalVolumes)
}

func TestVolumesOfDifferentSizesFillEvenly(t *testing.T) {
	s := startStore(t, threeReplicas(6))
	volumes := map[string]int{}
	for i, factor := range []int{2, 2, 3, 4, 4, 6} {
		volumes[s.Members[i].Name] = factor * max(s.mib, 2048)
		s.mount(s.Members[i], volumes[s.Members[i].Name])
	}
	st := s.copying("the load", 4*s.mib, func() { s.check(fill(s.ctx, s.Pool, s.mib, scatteredKey, sparseValue)) })
	s.wantEven(st, func(name string) int { return volumes[name] })
}

func TestHotKeysMoveWithoutColdData(t *testing.T) {
	spec, dir := threeReplicas(6), t.TempDir()
	spec.Launcher = func(binary string) (string, error) { return Launcher(dir, binary, 1) }
	s := startStore(t, spec)
	s.copying("the load", 4*s.mib, func() { s.check(fill(s.ctx, s.Pool, s.mib, scatteredKey, sparseValue)) })
	// With this quota, the writes saturate the members that have the keys.
	s.check(restartWithQuota(s.ctx, dir, os.Getenv("HAWSER_BINARY"), 0.04, s.Cluster))
	s.write(200, func() []byte { return fmt.Appendf(harness.Namespace(300), "hot-%04d", rand.IntN(4000)) })
	s.copying("a minute of writes", 64, func() { s.check(harness.Pause(s.ctx, time.Minute)) })
	s.copying("another minute", 0, func() { s.check(harness.Pause(s.ctx, time.Minute)) })
}

// The first keys are the hard case, because their range's log has the splits that the absent member needs.
func TestReturningMemberCopiesNoColdData(t *testing.T) {
	s := startStore(t, threeReplicas(3))
	s.copying("the load", 0, func() { s.check(fill(s.ctx, s.Pool, s.mib, scatteredKey, sparseValue)) })
	const missedMiB = 512
	absent := s.Members[2]
	s.wantEven(s.copying("an absence", missedMiB+512, func() {
		s.check(absent.Terminate(s.ctx))
		s.check(miss(s.ctx, s.Pool[:2], missedMiB, firstKeys))
		s.check(absent.Start())
		s.awaitQuorumWith(absent)
	}), equalVolumes)
}

func TestMemberOnAHalfFullVolumeCatchesUp(t *testing.T) {
	s := startStore(t, threeReplicas(3))
	absent := s.Members[2]
	s.mount(absent, 2*s.mib)
	s.check(fill(s.ctx, s.Pool, s.mib, scatteredKey, harness.Value))
	for _, missedMiB := range []int{s.mib / 20, s.mib * 2 / 5} {
		s.copying(fmt.Sprintf("missing %d MiB", missedMiB), 2*s.mib, func() {
			s.check(absent.Terminate(s.ctx))
			s.check(miss(s.ctx, s.Pool[:2], missedMiB, scatteredKey))
			s.check(absent.Start())
			s.awaitQuorumWith(absent)
		})
	}
	if log := absent.Log(1 << 30); strings.Contains(log, "no space left") {
		t.Error("the volume has been full")
	}
}

// awaitQuorumWith stops the second of three members until all keys can be written with the third.
func (s *store) awaitQuorumWith(m *processes.Member) {
	s.Members[1].Kill()
	s.check(s.Await(s.ctx, m))
	_, err := pauses(s.ctx, s.Pool[0], probes(0, harness.Namespaces))
	s.check(err)
	_, err = s.Restart(s.ctx, s.Members[1])
	s.check(err)
}
