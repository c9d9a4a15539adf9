package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// TestEventsAndTopBesideTheLastReleaseWithoutThem runs n1 on this release, and n2 and n3 on 0.7.0.
func TestEventsAndTopBesideTheLastReleaseWithoutThem(t *testing.T) {
	old, current, dir := releasedBinary(t, "2975f40"), compat.HawserBinary(t), t.TempDir()
	launcher := filepath.Join(dir, "hawser")
	runOnN1 := func(binary string) {
		script := fmt.Sprintf("#!/bin/sh\ncase \"$*\" in *--name?n1*) exec %q \"$@\";; esac\nexec %q \"$@\"\n", binary, old)
		check(t, os.WriteFile(launcher, []byte(script), 0o755))
	}
	runOnN1(old)
	c := processes.Run(t, processes.Options{Binary: launcher, Dir: dir})
	n1, n2, n3 := c.Members[0], c.Members[1], c.Members[2]
	restartN1 := func(binary string) {
		check(t, n1.Terminate(t.Context()))
		runOnN1(binary)
		check(t, n1.Start())
		check(t, c.Await(t.Context(), n1))
	}
	await := func(m *processes.Member, args string, want ...string) {
		t.Helper()
		for end, again := time.Now().Add(patience), time.Tick(200*time.Millisecond); ; <-again {
			out, _ := command(t, current, append(strings.Fields(args), "--endpoints", m.ClientURL())...)
			missing := ""
			for _, text := range want {
				if !strings.Contains(out, text) {
					missing = text
				}
			}
			if missing == "" {
				return
			} else if time.Now().After(end) {
				t.Fatalf("%s lacks %q:\n%s", args, missing, out)
			}
		}
	}
	restartN1(current)
	await(n2, "cluster set planner=off", "planner=off")
	must(t)(c.Client(t, n2).Put(t.Context(), "through-the-old-release", ""))
	await(n1, "top --window 1m", "100%", "through-the-old-release")
	await(n2, "top --window 1m", "sorted by operations", "through-the-old-release")
	await(n2, "top --sort work", "cannot sort by work")
	await(n2, "cluster events", "ask an upgraded server")
	await(n2, "debug bundle --cpu-seconds 0 "+filepath.Join(dir, "bundle"), "Not collected: events.json", "Wrote")
	n3.Kill()
	await(n1, "cluster events", "was elected", "planner is now off", "n3 stopped answering", "runs an earlier release")

	// The stored events hinder no rollback, and are still there afterwards.
	check(t, n3.Start())
	check(t, c.Await(t.Context(), n3))
	restartN1(old)
	restartN1(current)
	await(n1, "cluster events", "planner is now off")
}
