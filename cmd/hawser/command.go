package main

import (
	"context"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// env is what the sub-commands that talk to a server share: the program's output and consent, and a connection.
// Each command is a type that embeds it and holds the command's own flags.
type env struct {
	*app
	conn *connection
}

// newEnv returns the environment of a command and of those below it, and gives them the connection's flags.
func (a *app) newEnv(cmd *cobra.Command) env {
	e := env{a, a.newConnection()}
	e.conn.addFlags(cmd)
	return e
}

// newConnection returns a connection that is closed when the command ends.
func (a *app) newConnection() *connection {
	c := &connection{environ: a.environ, askPassword: a.askPassword}
	a.connections = append(a.connections, c)
	return c
}

// group returns a command that only has sub-commands.
func group(use, short, long string) *cobra.Command {
	return &cobra.Command{Use: use, Short: short, Long: long, RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() }}
}

// addWithOutput adds sub-commands to a group, and gives each the flag --output.
func (a *app) addWithOutput(group *cobra.Command, subs ...*cobra.Command) {
	for _, sub := range subs {
		a.out.addFlag(sub)
		group.AddCommand(sub)
	}
}

// command asks one server, and prints its answer. env provides connect, and parse for a command without arguments.
type command[Answer any] interface {
	// parse checks the flags and arguments before any server is asked.
	parse(flags *pflag.FlagSet, args []string) error
	connect(ctx context.Context) (*admin, error)
	fetch(ctx context.Context, srv *admin) (Answer, error)
	print(Answer)
}

func (env) parse(*pflag.FlagSet, []string) error { return nil }

func (e env) connect(ctx context.Context) (*admin, error) { return e.conn.open(ctx) }

// runFunc is the RunE of a cobra.Command.
type runFunc func(cmd *cobra.Command, args []string) error

// fetchAndPrint runs the steps of a command.
func fetchAndPrint[Answer any](c command[Answer]) runFunc {
	return func(cmd *cobra.Command, args []string) error {
		if err := c.parse(cmd.Flags(), args); err != nil {
			return err
		}
		srv, err := c.connect(cmd.Context())
		if err != nil {
			return err
		}
		answer, err := c.fetch(cmd.Context(), srv)
		if err == nil {
			c.print(answer)
		}
		return err
	}
}
