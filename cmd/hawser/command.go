package main

import (
	"context"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
)

// env is what the sub-commands that talk to a server share: the program's output and consent, and a connection.
// A command whose flags several functions need is a type that embeds it.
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

func (e env) connect(ctx context.Context) (*admin, error) { return e.conn.open(ctx) }

// runFunc is the RunE of a cobra.Command.
type runFunc func(cmd *cobra.Command, args []string) error

// adminCall is a unary call of the admin services, such as (*admin).ListNodes.
type adminCall[Req, Resp any] = func(*admin, context.Context, Req, ...grpc.CallOption) (Resp, error)

// ask makes one call on the command's server, to which it connects if necessary.
func ask[Req, Resp any](ctx context.Context, e env, method adminCall[Req, Resp], req Req) (resp Resp, err error) {
	srv, err := e.connect(ctx)
	if err != nil {
		return resp, err
	}
	ctx, cancel := context.WithTimeout(ctx, srv.timeout)
	defer cancel()
	resp, err = method(srv, ctx, req)
	return resp, srv.explain(err)
}

// show asks, and prints the answer.
func show[Req, Resp any](ctx context.Context, e env, method adminCall[Req, Resp], req Req, print func(Resp)) error {
	resp, err := ask(ctx, e, method, req)
	if err == nil {
		print(resp)
	}
	return err
}

// showing returns a command that shows the answer to an empty request.
func showing[Req, Resp any](e env, method adminCall[*Req, Resp], print func(Resp)) runFunc {
	return func(cmd *cobra.Command, _ []string) error { return show(cmd.Context(), e, method, new(Req), print) }
}
