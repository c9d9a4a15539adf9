// Package harness is what the benchmarks share: clusters, loads, percentiles, the counters of processes
// and of the machine, and the format of results. It needs Linux.
package harness

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

// Main runs a program until it returns or a signal cancels it, and exits with 1 after an error.
func Main(name string, run func(ctx context.Context, args []string) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(1)
	}
}

// Say prints a line of progress.
func Say(format string, args ...any) { fmt.Printf("  "+format+"\n", args...) }
