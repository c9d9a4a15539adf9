// Command hawser is the server and the operators' tool in one binary: started with flags it serves, started with a
// sub-command it talks to a server. The files authors*.go find in audit logs who made a revision.
//
// It decides nothing about data, and never names an author whom no record proves.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/grpclog"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/internal/risk"
)

// Exit codes, for scripts. They are part of the interface: see docs/reference/cli.md.
const (
	exitFailed       = 1 // anything that has no code of its own
	exitUsage        = 2 // the command line or the configuration is wrong
	exitNoAnswer     = 3 // no server answered in time
	exitNotHawser    = 4 // a server answered, but it is not Hawser
	exitNotFound     = 5 // no range with that id, or no such node
	exitBoundary     = 6 // the key is a boundary already
	exitPrecondition = 7 // the range cannot be split, or handed over, now
)

// exitError is an error with the exit code that it asks for.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return e.err.Error() }
func (e *exitError) Unwrap() error { return e.err }

func failf(code int, format string, args ...any) error {
	return &exitError{code: code, err: fmt.Errorf(format, args...)}
}

func exitCodeIs(err error, code int) bool {
	exit, ok := errors.AsType[*exitError](err)
	return ok && exit.code == code
}

// app is one run of the program with its seams: what it writes to, what it
// reads its environment from, and how a node is started.
type app struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	// interactive: a user can see a question on stderr, and answer it on stdin.
	interactive bool
	environ     []string
	signals     <-chan os.Signal
	// sameSignal is for how long after a signal others are part of it.
	sameSignal time.Duration
	// abandonAfter is how long an interrupted command may take to return. 0 means any time.
	abandonAfter time.Duration
	// writesFiles is set while a command has unfinished files.
	writesFiles atomic.Bool
	start       startFunc
	// begun: the command line was right, and its command runs.
	begun atomic.Bool
	// out, keyFormat and connections are those of the sub-commands, of which one runs.
	out         output
	keyFormat   keyFormat
	connections []*connection
}

func main() {
	// What gRPC and the JSON gateway log by themselves is what clients do wrong, and in no
	// format of ours.
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" {
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
	}
	// AWS's SDK refuses the mode "legacy" of the AWS CLI, although backups use a retryer of their own.
	if strings.TrimSpace(os.Getenv("AWS_RETRY_MODE")) == "legacy" {
		_ = os.Unsetenv("AWS_RETRY_MODE") // It fails only for an invalid name.
	}
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	a := &app{
		stdin: os.Stdin, stdout: os.Stdout, stderr: os.Stderr,
		interactive: isTerminal(os.Stdin) && isTerminal(os.Stderr),
		environ:     os.Environ(),
		signals:     signals,
		// timeout(1) and others signal a process and then its whole group.
		sameSignal:   250 * time.Millisecond,
		abandonAfter: 500 * time.Millisecond,
		start:        startNode,
	}
	logging.OnFatal(a.printError)
	logging.EnableFatal()
	os.Exit(a.run(os.Args[1:]))
}

func (a *app) printError(err error) { fmt.Fprintln(a.stderr, "Error:", config.PlainText(err.Error())) }

// warn prints a warning, which may repeat what a user or a server has said.
func warn(stderr io.Writer, text string) { fmt.Fprintln(stderr, "Warning:", config.PlainText(text)) }

// run executes one command line and returns the exit code.
func (a *app) run(args []string) int {
	root := a.rootCommand()
	args = doubleDashes(root.Flags(), withoutProgramName(args))
	root.SetArgs(args)
	execute := func(ctx context.Context) error {
		err := root.ExecuteContext(ctx)
		for _, c := range a.connections {
			c.close()
		}
		return errors.Join(err, a.out.err)
	}
	if isServer(root, args) {
		return a.report(execute(context.Background()))
	}
	return a.report(a.interruptibly(execute))
}

// report prints the error of a command, if it has one, and returns the exit code.
func (a *app) report(err error) int {
	if err == nil {
		return 0
	}
	if risks := risk.Refused(err); risks != nil {
		fmt.Fprintf(a.stderr, "Error: nothing was changed, because of these risks:%s\n", listRisks(risks))
		return exitNeedsConsent
	}
	a.printError(err)
	if exit, ok := errors.AsType[*exitError](err); ok {
		return exit.code
	}
	if a.begun.Load() {
		return exitFailed
	}
	return exitUsage // from cobra itself: unknown command, wrong arguments
}

// isServer reports whether a command line starts a member or a proxy, which handle signals themselves.
func isServer(root *cobra.Command, args []string) bool {
	cmd, _, _ := root.Find(args) // Execute reports the error.
	return cmd == root || cmd.Name() == "proxy"
}

func (a *app) rootCommand() *cobra.Command {
	a.out, a.keyFormat = output{w: a.stdout, format: outputTable}, keysByDefault
	root := &cobra.Command{
		Use:   "hawser",
		Short: "A key-value store with etcd's API, spread over many Raft groups",
		Long: `Without a command, hawser starts a server. It accepts etcd's flags and config files, and
each flag as a variable: ETCD_DATA_DIR for --data-dir. A setting of etcd that --help-all
does not list has no effect and logs a warning.`,
		Args:          cobra.NoArgs,
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.PersistentPreRun = func(*cobra.Command, []string) { a.begun.Store(true) }
	root.SetIn(a.stdin)
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	root.CompletionOptions.HiddenDefaultCmd = true
	printVersion := root.Flags().Bool("version", false, "print the version and exit")
	helpAll := root.Flags().Bool("help-all", false, "list all commands and flags")
	source := config.NewSource(root.Flags())
	source.HasData = datadir.HasData
	load := withImageDefaults(source.Load, root.Flags())
	root.RunE = func(cmd *cobra.Command, _ []string) error {
		if *printVersion {
			return a.printVersion(cmd, nil)
		} else if *helpAll {
			return cmd.Help()
		}
		return serve(cmd.Context(), a, load, a.start)
	}
	add := func(id, title string, commands ...func(*app) *cobra.Command) {
		root.AddGroup(&cobra.Group{ID: id, Title: title})
		for _, define := range commands {
			cmd := define(a)
			if cmd.GroupID = id; cmd.Name() != "proxy" { // a server: the last value of a flag counts
				refuseSecondValues(cmd)
				a.askAboutRisks(cmd)
			}
			root.AddCommand(cmd)
		}
	}
	add("setup", "Set up a cluster", initCommand, certCommand)
	add("inspect", "Inspect and manage it", clusterCommand, nodeCommand, topCommand, usageCommand)
	add("place", "Place data", ruleCommand, rangeCommand, rebalanceCommand, jobCommand)
	add("protect", "Back up and undo", backupCommand, snapshotCommand, changesCommand, historyCommand, undoCommand)
	add("load", "Import and export keys", importCommand, exportCommand)
	add("share", "Share a cluster", tenantCommand, quotaCommand, limitCommand, userCommand)
	add("move", "Migrate, recover and upgrade", followCommand, recoverCommand, upgradeCommand)
	add("other", "Other commands", proxyCommand, statefulSetCommand, debugCommand, versionCommand)
	setUsage(root, helpAll)
	return root
}
