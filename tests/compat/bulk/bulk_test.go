package bulk

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
)

func TestMain(m *testing.M) {
	defer compat.RemoveHawserBinary()
	m.Run()
}

func TestSmallStore(t *testing.T) {
	t.Parallel()
	stats := Run(t, Options{Seed: 3, Keys: 8000, Members: 1, Repeats: 1})
	if stats.WidestDelete <= spanDeletionKeys || stats.Hashes == 0 {
		t.Errorf("the run had no span deletion or compared no hash; choose another seed: %+v", stats)
	}
}

func TestSmallTenant(t *testing.T) {
	t.Parallel()
	Run(t, Options{Seed: 3, Keys: 4000, Members: 1, Repeats: 1, Tenant: true})
}

// TestLargeStores is not parallel, because it measures the CPU time of its process.
func TestLargeStores(t *testing.T) {
	first, seeds := setting(t, "SEED", strconv.Atoi), setting(t, "SEEDS", strconv.Atoi)
	maxTime, maxCPU := setting(t, "TIME", time.ParseDuration), setting(t, "CPU", time.ParseDuration)
	if seeds == 0 && maxTime == 0 && maxCPU == 0 {
		if first == 0 {
			t.Skip("takes minutes; run `make compat-bulk`")
		}
		seeds = 1
	}
	opt := Options{
		Seed: cmp.Or(uint64(first), 1+rand.Uint64N(1e12)),
		Keys: setting(t, "KEYS", strconv.Atoi), Members: setting(t, "MEMBERS", strconv.Atoi),
	}
	// Builds come first, so that they do not count.
	binary := compat.ShippedBinary(t)
	etcdtools.Server.Path(t)
	began, cpuBefore := time.Now(), cpuTime(t)
	for done := 1; ; done++ {
		opt.Tenant = opt.Seed/2%2 == 1
		passed := t.Run(fmt.Sprint(opt.Seed), func(t *testing.T) { Run(t, opt) })
		elapsed, cpu := time.Since(began), cpuTime(t)-cpuBefore
		t.Logf("seeds: %d, elapsed: %v, CPU with servers: %v", done, elapsed.Round(time.Second), cpu.Round(time.Second))
		if !passed {
			t.Fatalf("seed %d failed on %s; replay it with\n%s", opt.Seed, binary, replayCommand(opt.Seed))
		}
		if done == seeds || maxTime > 0 && elapsed >= maxTime || maxCPU > 0 && cpu >= maxCPU {
			return
		}
		opt.Seed++
	}
}

func replayCommand(seed uint64) string {
	command := fmt.Sprintf("HAWSER_BULK_SEED=%d", seed)
	for _, name := range []string{"HAWSER_BULK_KEYS", "HAWSER_BULK_MEMBERS", "HAWSER_PEER_DELAY", "HAWSER_BINARY", "HAWSER_SHIPPED_BINARY"} {
		if value := os.Getenv(name); value != "" {
			command += fmt.Sprintf(" %s=%q", name, value)
		}
	}
	return command + " go test -count=1 -v -timeout 0 -run TestLargeStores ./tests/compat/bulk"
}

// setting returns a variable of the package comment, or zero if it is not set.
func setting[T int | time.Duration](t *testing.T, name string, parse func(string) (T, error)) T {
	t.Helper()
	text := cmp.Or(os.Getenv("HAWSER_BULK_"+name), "0")
	value, err := parse(text)
	if err != nil || value < 0 {
		t.Fatalf("invalid HAWSER_BULK_%s: %q", name, text)
	}
	return value
}

// cpuTime returns the CPU time of this process and of its children that have ended.
func cpuTime(t *testing.T) (total time.Duration) {
	t.Helper()
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var usage syscall.Rusage
		if err := syscall.Getrusage(who, &usage); err != nil {
			t.Fatal(err)
		}
		total += time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	return total
}
