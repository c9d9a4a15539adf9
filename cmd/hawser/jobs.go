package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func (a *app) jobCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "job",
		Short: "Show the replica changes that are in progress",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	conn := &connection{environ: a.environ}
	conn.addFlags(cmd)
	var format outputFormat
	list := &cobra.Command{
		Use:   "list",
		Short: "List unfinished jobs and their progress",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return a.jobList(cmd.Context(), conn, format) },
	}
	format.addFlag(list)
	cmd.AddCommand(list)
	return cmd
}

// The JSON of `job list`.
type (
	jobsJSON struct {
		Jobs []jobJSON `json:"jobs"`
	}
	jobJSON struct {
		Kind        string `json:"kind"`
		NodeID      uint64 `json:"node_id"`
		NodeName    string `json:"node_name"`
		State       string `json:"state"`
		GroupsDone  uint64 `json:"groups_done"`
		GroupsTotal uint64 `json:"groups_total"`
	}
)

func (a *app) jobList(ctx context.Context, conn *connection, format outputFormat) error {
	srv, err := conn.open(ctx)
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	resp, err := call(ctx, srv, srv.ListJobs, &adminpb.ListJobsRequest{})
	if err != nil {
		return err
	}
	list := jobsJSON{Jobs: []jobJSON{}}
	var rows [][]string
	for _, j := range resp.GetJobs() {
		list.Jobs = append(list.Jobs, jobJSON{
			Kind: j.GetKind(), NodeID: j.GetNodeId(), NodeName: j.GetNodeName(), State: j.GetState(),
			GroupsDone: j.GetGroupsDone(), GroupsTotal: j.GetGroupsTotal(),
		})
		rows = append(rows, []string{
			j.GetKind(), strconv.FormatUint(j.GetNodeId(), 16), orDash(j.GetNodeName()), j.GetState(),
			fmt.Sprintf("%d/%d", j.GetGroupsDone(), j.GetGroupsTotal()),
		})
	}
	if format == outputJSON {
		return writeJSON(a.stdout, list)
	}
	return writeTable(a.stdout, []string{"KIND", "NODE", "NAME", "STATE", "PROGRESS"}, rows)
}
