package main

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/support/etcdtools"
)

// commands are Hawser's everyday commands, each with etcdctl's if it has one. They run in the server's directory.
var commands = []struct{ hawser, etcdctl string }{
	{"version", "version"},
	{"cluster status", "endpoint status"},
	{"node list", "member list"},
	{"snapshot save saved.db", "snapshot save saved.db"},
	{"snapshot status saved.db", ""},
	{"range check", "endpoint hashkv"},
	{"usage", "get --prefix --keys-only " + storedPrefix},
	{"history " + largeKey, "get " + largeKey},
	{"changes --since 10m " + storedPrefix, ""},
	{"backup create backups", ""},
	{"backup list backups", ""},
	{"range list", ""},
	{"cluster get", ""},
	{"job list", ""},
	{"quota list", ""},
	{"limit list", ""},
	{"tenant list", ""},
	{"upgrade status", ""},
	{"follow status", ""},
}

// timeCommands runs each selected command once, and prints how long it took.
func timeCommands(ctx context.Context, w io.Writer, o options, etcd, hawser *server) error {
	etcdctl, err := etcdtools.Etcdctl.Build()
	if err != nil {
		return err
	}
	fmt.Fprintln(w, "\n| hawser | Time | etcdctl | Time |\n|---|---|---|---|")
	for _, c := range commands {
		if !o.calls.MatchString(c.hawser) {
			continue
		}
		ours, err := timeCommand(ctx, hawser, hawser.binary, c.hawser)
		var theirs string
		if err == nil && c.etcdctl != "" {
			theirs, err = timeCommand(ctx, etcd, etcdctl, c.etcdctl)
		}
		if err != nil {
			return err
		}
		fmt.Fprintf(w, "| %s | %s | %s | %s |\n", c.hawser, ours, c.etcdctl, theirs)
	}
	return nil
}

func timeCommand(ctx context.Context, s *server, program, args string) (string, error) {
	cmd := exec.CommandContext(ctx, program, strings.Fields(args)...)
	cmd.Dir, cmd.Env = s.Dir, []string{"ETCDCTL_ENDPOINTS=" + s.Members[0].Client}
	began := time.Now()
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return time.Since(began).Round(time.Millisecond).String(), nil
}
