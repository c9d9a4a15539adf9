package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestOptionsChooseTargets(t *testing.T) {
	for args, want := range map[string]string{
		"":                         "[{etcd etcd 3 } {hawser hawser 3 }]",
		"-scrub":                   "[{no scrub hawser 3 --scrub-interval=0} {scrub hawser 3 }]",
		"-soak 30m":                "[{hawser hawser 1 }]",
		"-members 3,6 -replicas 3": "[{hawser-3 hawser 3 } {hawser-6 hawser 6 }]",
		"-targets etcd -hawser h -dir d -nodes 5 -pods 50 -clients 8 -rounds 2 -rates 5,9 -common 5 -step 1s -p99 25ms -limit 5m": "[{etcd etcd 3 }]",
	} {
		if o, err := parse(strings.Fields(args)); err != nil {
			t.Errorf("%q: %v", args, err)
		} else if got := fmt.Sprint(o.targets); got != want {
			t.Errorf("%q: got %s, want %s", args, got, want)
		}
	}
}

func TestBadOptionsAreRefused(t *testing.T) {
	for _, bad := range []string{"-size 4", "-size big", "-targets redis", "-targets etcd,etcd", "-common 0", "-step 0", "-pods -1", "4GB"} {
		if _, err := parse(strings.Fields(bad)); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}
