package main

import (
	"slices"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// userConnections is `user connections`.
type userConnections struct {
	env
	request adminpb.UserConnectionsRequest
	// incomplete says that a server has not answered.
	incomplete bool
}

func userCommand(a *app) *cobra.Command {
	cmd := group("user", "List and end the connections of a user", "")
	c := &userConnections{env: a.newEnv(cmd)}
	connections := &cobra.Command{
		Use:   "connections USER",
		Short: "List a user's connections to all members and proxies, or end them",
		Long: `List the gRPC connections on which USER has made a call, and its open JSON streams. The command
needs no quorum. A client that is disconnected can come back, so first change the password, revoke
the certificate or delete the user.`,
		Example: "  hawser user connections alice --disconnect",
		Args:    cobra.ExactArgs(1),
		RunE:    c.run,
	}
	connections.Flags().BoolVar(&c.request.Disconnect, "disconnect", false, "end the connections")
	a.addWithOutput(cmd, connections)
	return cmd
}

// run lists or ends the connections. It fails if a server may have kept some that were to end.
func (c *userConnections) run(cmd *cobra.Command, args []string) error {
	if c.request.User = args[0]; args[0] == "" || !utf8.ValidString(args[0]) {
		return failf(exitUsage, "USER must be a name in UTF-8")
	}
	if err := show(cmd.Context(), c.env, (*admin).UserConnections, &c.request, c.print); err != nil || !c.incomplete || !c.request.Disconnect {
		return err
	}
	return failf(exitFailed, "the user may still be connected to the servers that are named above; repeat the command, or restart them")
}

func (c *userConnections) print(resp *adminpb.UserConnectionsResponse) {
	list, omitted := []object{}, uint64(0)
	var answers []*adminpb.ServerAnswer
	var rows [][]string
	for _, s := range resp.Servers {
		answers, omitted = append(answers, s.Server), omitted+s.Omitted
		for _, conn := range s.Connections {
			list = append(list, fields(s.Server, "server_id=id").and(conn, "address", "protocol", "since_unix_ms", "streams"))
			rows = append(rows, cells(s.Server.GetName(), conn.Address, conn.Protocol, time.UnixMilli(conn.SinceUnixMs).UTC().Format(time.RFC3339), conn.Streams))
		}
	}
	servers := warnOfServers(c.stderr, answers)
	c.incomplete = slices.ContainsFunc(answers, func(s *adminpb.ServerAnswer) bool { return s.GetError() != "" })
	c.out.json(map[string]any{"connections": list, "omitted": omitted, "servers": servers})
	if len(rows) == 0 {
		c.out.line("No connections.")
		return
	}
	c.out.table([]string{"SERVER", "ADDRESS", "PROTOCOL", "SINCE", "STREAMS"}, rows)
	if omitted > 0 {
		c.out.line("There are %d more.", omitted)
	}
	if c.request.Disconnect && !c.incomplete {
		c.out.line("All were ended.")
	}
}
