// Command run builds what a benchmark needs, and runs it. Start it in the root of the repository.
//
//	go run ./tests/bench/run                   list the benchmarks
//	go run ./tests/bench/run NAME [FLAGS]      the same as make bench-NAME BENCHFLAGS=FLAGS
//	go run ./tests/bench/run NAME -h           list a benchmark's flags
package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"slices"
	"syscall"
)

// benchmark is a subcommand. Unless it has a script, it builds bin/hawser and runs one program of tests/bench.
type benchmark struct {
	name, summary string
	// program is a folder of tests/bench. The default is name.
	program string
	// flags precede the user's, which thus override them.
	flags string
	// needs are further targets of the Makefile.
	needs string
	// script replaces program, flags and needs. Bash runs it until a command fails, with the user's flags in "$@".
	script string
}

// commands returns the Bash script that runs the benchmark.
func (b benchmark) commands() string {
	if b.script != "" {
		return b.script
	}
	return fmt.Sprintf("make build %s\ngo run ./%s %s \"$@\"", b.needs, path.Join("tests/bench", cmp.Or(b.program, b.name)), b.flags)
}

func main() {
	if len(os.Args) == 1 || slices.Contains([]string{"list", "-h", "--help"}, os.Args[1]) {
		list(os.Stdout)
		return
	}
	args, err := commandLine(os.Args[1], os.Args[2:])
	if err == nil {
		err = become(args)
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(2)
}

func list(w io.Writer) {
	for _, b := range benchmarks {
		fmt.Fprintf(w, "  %-14s %s\n", b.name, b.summary)
	}
}

// commandLine returns the command that runs a benchmark with the user's flags.
func commandLine(name string, flags []string) ([]string, error) {
	i := slices.IndexFunc(benchmarks, func(b benchmark) bool { return b.name == name })
	if i < 0 {
		return nil, fmt.Errorf("unknown benchmark %q; `make bench-list` lists them", name)
	}
	return append([]string{"bash", "-euxc", benchmarks[i].commands(), name}, flags...), nil
}

// become replaces this process with a command. It returns only on failure.
func become(args []string) error {
	program, err := exec.LookPath(args[0])
	if err != nil {
		return err
	}
	return syscall.Exec(program, args, os.Environ())
}
