package release

import (
	"strings"
	"testing"
)

// newHunt returns a checkout whose hunt has used 58 CPU seconds on 80 seeds, and whose explorer is a script.
func newHunt(t *testing.T, explorer string) checkout {
	c := newCheckout(t)
	c.write(".ci/hunt", read(t, "../../../.ci/hunt"))
	c.commit()
	commit, err := c.command("git", "rev-parse", "--short=12", "HEAD").Output()
	if err != nil {
		t.Fatal(err)
	}
	dir := "bin/hunt/" + strings.TrimSpace(string(commit))
	c.write(dir+"/batches", "1 40 30\n41 40 28\n")
	c.write(dir+"/explore", "#!/bin/sh\n"+explorer)
	return c
}

func TestHuntResumesAndKeepsItsFailures(t *testing.T) {
	const begins, ends = "echo seeds from 7; ", "echo 40 seeds in 1s; "
	for _, tc := range []struct {
		name, explorer, want string
		passes               bool
	}{
		{"passing seeds", begins + ends, "160 seeds in 1 CPU minutes, 0 failed", true},
		{"a failing seed", begins + "echo seed 9 fails: lost; " + ends + "exit 1", "2 failed.\nseed 9 fails: lost", false},
		{"a panic", begins + "exit 2", "ends the process with status 2", false},
		{"an interruption", begins + "exit 143", "80 seeds in 0 CPU minutes, 0 failed", false},
		{"a wrong flag", "echo no such flag; exit 2", "0 failed.\nno such flag", false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newHunt(t, tc.explorer)
			for range 2 {
				out, err := c.command("make", "hunt-sim", "HUNT_MINUTES=1").CombinedOutput()
				if (err == nil) != tc.passes || !strings.Contains(string(out), tc.want) {
					t.Fatalf("error %v; want success %t and %q in:\n%s", err, tc.passes, tc.want, out)
				}
			}
		})
	}
}
