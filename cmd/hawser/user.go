package main

import (
	"slices"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func userCommand(a *app) *cobra.Command {
	cmd := group("user", "List and end the connections of a user", "")
	e := a.newEnv(cmd)
	connections := &cobra.Command{
		Use:   "connections USER",
		Short: "List a user's connections to all members and proxies, or end them",
		Long: `List the gRPC connections on which USER has made a call, and its open JSON streams. The command
needs no quorum. A client that is disconnected can come back, so first change the password, revoke
the certificate or delete the user.`,
		Example: "  hawser user connections alice --disconnect",
		Args:    cobra.ExactArgs(1),
	}
	disconnect := connections.Flags().Bool("disconnect", false, "end the connections")
	connections.RunE = func(cmd *cobra.Command, args []string) error {
		if args[0] == "" || !utf8.ValidString(args[0]) {
			return failf(exitUsage, "USER must be a name in UTF-8")
		}
		request := &adminpb.UserConnectionsRequest{User: args[0], Disconnect: *disconnect}
		return show(cmd.Context(), e, (*admin).UserConnections, request, func(resp *adminpb.UserConnectionsResponse) { e.printConnections(resp, *disconnect) })
	}
	a.addWithOutput(cmd, connections)
	return cmd
}

// printConnections prints the answer of `user connections`. The command fails if a server may have kept some that were to end.
func (e env) printConnections(resp *adminpb.UserConnectionsResponse, disconnect bool) {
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
	e.out.json(map[string]any{"connections": list, "omitted": omitted, "servers": warnOfServers(e.stderr, answers)})
	incomplete := slices.ContainsFunc(answers, func(s *adminpb.ServerAnswer) bool { return s.GetError() != "" && !s.GetLapsed() })
	if disconnect && incomplete {
		e.out.fail(failf(exitFailed, "the user may still be connected to the servers that are named above; repeat the command, or restart them"))
	}
	if len(rows) == 0 {
		e.out.line("No connections.")
		return
	}
	e.out.table([]string{"SERVER", "ADDRESS", "PROTOCOL", "SINCE", "STREAMS"}, rows)
	if omitted > 0 {
		e.out.line("There are %d more.", omitted)
	}
	if disconnect && !incomplete {
		e.out.line("All were ended.")
	}
}
