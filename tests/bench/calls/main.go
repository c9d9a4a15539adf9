// Command calls times the calls of etcd's API and the everyday commands on one member of Hawser and of etcd. The two
// take short turns, and the table lists the worst ratio of CPU first.
//
//	go run ./tests/bench/calls -interfaces json -calls '^(put|status)$'
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// The interfaces through which calls are made.
const (
	viaGRPC = "grpc"
	viaJSON = "json"
	// viaProxy compares `hawser proxy` with `etcd grpc-proxy`. A proxy's CPU counts as the server's.
	viaProxy = "proxy"
	// viaLogin is gRPC with TLS and a token.
	viaLogin = "login"
	// viaCommand runs the commands instead of the calls.
	viaCommand = "command"
)

var interfaces = []string{viaGRPC, viaJSON, viaProxy, viaLogin, viaCommand}

type options struct {
	hawser, dir, profiles string
	interfaces            []string
	calls                 *regexp.Regexp
	clients, conns, turns int
	turn                  time.Duration
}

func main() { harness.Main("calls", run) }

func parse(args []string) (o options, err error) {
	flags := flag.NewFlagSet("calls", flag.ContinueOnError)
	flags.StringVar(&o.hawser, "hawser", "bin/hawser", "Hawser's binary")
	flags.StringVar(&o.dir, "dir", "bin/bench-calls", "directory for the servers' data")
	flags.StringVar(&o.profiles, "profiles", "", "directory for a CPU profile of Hawser under each call, which takes a further turn")
	via := flags.String("interfaces", strings.Join(interfaces, ","), "interfaces to measure")
	selected := flags.String("calls", "", "regular expression that selects calls and commands by name")
	flags.IntVar(&o.clients, "clients", 64, "clients with one call in flight each; expensive calls have fewer")
	flags.IntVar(&o.conns, "conns", 8, "gRPC connections that the clients share")
	flags.IntVar(&o.turns, "turns", 3, "turns of each server at each call")
	flags.DurationVar(&o.turn, "turn", 150*time.Millisecond, "length of a turn")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	o.interfaces = strings.Split(*via, ",")
	for _, name := range o.interfaces {
		if !slices.Contains(interfaces, name) {
			return o, fmt.Errorf("unknown interface %q; there are %v", name, interfaces)
		}
	}
	if min(o.clients, o.conns, o.turns) < 1 {
		return o, fmt.Errorf("-clients, -conns and -turns must be positive")
	}
	o.calls, err = regexp.Compile(*selected)
	return o, err
}

func run(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	machine, err := harness.DescribeMachine(o.dir)
	if err != nil {
		return err
	}
	fmt.Printf("%+v\n", machine)
	var rows []row
	defer func() { printRows(os.Stdout, rows) }()
	for _, via := range o.interfaces {
		more, failed := measureInterface(ctx, o, via)
		rows, err = append(rows, more...), errors.Join(err, failed)
	}
	return err
}

// measureInterface starts both servers, and measures the selected calls that the interface has. One that fails has no row.
func measureInterface(ctx context.Context, o options, via string) (rows []row, failures error) {
	var both [2]*server
	for i, system := range []string{"etcd", "hawser"} {
		s, err := start(ctx, o, system, via)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", system, err)
		}
		defer s.Stop()
		both[i] = s
	}
	if via == viaCommand {
		return nil, timeCommands(ctx, os.Stdout, o, both[0], both[1])
	}
	for _, c := range calls {
		if !o.calls.MatchString(c.name) || slices.Contains(c.notVia, via) {
			continue
		}
		if r, err := measure(ctx, o, via, c, both); err != nil {
			failures = errors.Join(failures, fmt.Errorf("%s via %s: %w", c.name, via, err))
		} else {
			rows = append(rows, r)
		}
	}
	return rows, failures
}
