package main

import (
	"context"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func (a *app) nodeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "node",
		Short: "List and drain the nodes of a running cluster",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	conn := &connection{environ: a.environ}
	conn.addFlags(cmd)
	cmd.AddCommand(a.nodeListCommand(conn), a.nodeDrainCommand(conn), a.nodeUndrainCommand(conn))
	return cmd
}

func (a *app) nodeListCommand(conn *connection) *cobra.Command {
	var format outputFormat
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the nodes and their load",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.nodeList(cmd.Context(), conn, format)
		},
	}
	format.addFlag(cmd)
	return cmd
}

// The JSON of `node list`.
type (
	nodesJSON struct {
		Nodes []nodeJSON `json:"nodes"`
	}
	nodeJSON struct {
		ID         uint64   `json:"id"`
		Name       string   `json:"name"`
		PeerURLs   []string `json:"peer_urls"`
		ClientURLs []string `json:"client_urls"`
		Version    string   `json:"version"`
		Alive      bool     `json:"alive"`
		Replicas   uint64   `json:"replicas"`
		Zone       string   `json:"zone"`
		Role       string   `json:"role"`
		Draining   bool     `json:"draining"`
		// Load is null if the node does not answer.
		Load *nodeLoadJSON `json:"load"`
	}
	nodeLoadJSON struct {
		Leaders       uint64 `json:"leaders"`
		DiskUsedBytes uint64 `json:"disk_used_bytes"`
		DiskFreeBytes uint64 `json:"disk_free_bytes"`
	}
)

func (a *app) nodeList(ctx context.Context, conn *connection, format outputFormat) error {
	srv, err := conn.open(ctx)
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	resp, err := call(ctx, srv, srv.ListNodes, &adminpb.ListNodesRequest{})
	if err != nil {
		return err
	}
	list := nodesJSON{Nodes: []nodeJSON{}}
	var rows [][]string
	for _, n := range resp.GetNodes() {
		j := nodeJSON{
			ID: n.GetNodeId(), Name: n.GetName(), PeerURLs: orEmpty(n.GetPeerUrls()), ClientURLs: orEmpty(n.GetClientUrls()),
			Version: n.GetVersion(), Alive: n.GetAlive(), Replicas: n.GetReplicas(),
			Zone: n.GetZone(), Role: n.GetRole(), Draining: n.GetDraining(),
		}
		leaders, used, free := "-", "-", "-"
		if n.GetAlive() {
			j.Load = &nodeLoadJSON{Leaders: n.GetLeaders(), DiskUsedBytes: n.GetDiskUsed(), DiskFreeBytes: n.GetDiskFree()}
			leaders, used, free = strconv.FormatUint(n.GetLeaders(), 10), sizeText(n.GetDiskUsed()), sizeText(n.GetDiskFree())
		}
		list.Nodes = append(list.Nodes, j)
		rows = append(rows, []string{
			strconv.FormatUint(j.ID, 16), orDash(j.Name), strconv.FormatBool(j.Alive), strconv.FormatUint(j.Replicas, 10), leaders, used, free,
			orDash(j.Version), orDash(strings.Join(j.PeerURLs, ",")), orDash(strings.Join(j.ClientURLs, ",")),
			orDash(j.Zone), nodeState(j.Role, j.Draining, j.Replicas),
		})
	}
	if format == outputJSON {
		return writeJSON(a.stdout, list)
	}
	return writeTable(a.stdout, []string{"ID", "NAME", "ALIVE", "REPLICAS", "LEADERS", "DISK USED", "DISK FREE", "VERSION", "PEER ADDRS", "CLIENT ADDRS", "ZONE", "ROLE"}, rows)
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// orEmpty makes no texts [] in JSON, not null.
func orEmpty(s []string) []string {
	if s == nil {
		return []string{}
	}
	return s
}

// nodeName is the name of a node, or its id if the name says nothing.
func nodeName(id uint64, names map[uint64]string) string {
	name, same := names[id], 0
	for _, other := range names { // in any order: counted
		if other == name {
			same++
		}
	}
	if name == "" || same > 1 {
		return strconv.FormatUint(id, 16)
	}
	return name
}
