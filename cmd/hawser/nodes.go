package main

import (
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func nodeCommand(a *app) *cobra.Command {
	cmd := group("node", "List and drain the nodes of a running cluster", "")
	e := a.newEnv(cmd)
	undrain := &job{env: e}
	a.addWithOutput(cmd,
		&cobra.Command{Use: "list", Short: "List the nodes and their load", Args: cobra.NoArgs, RunE: showing(e, (*admin).ListNodes, e.printNodes)},
		&cobra.Command{Use: "undrain NODE", Short: "Let a drained node hold ranges again", Args: cobra.ExactArgs(1), RunE: startingJob(undrain.undrainNode)},
		nodeDrainCommand(e))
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

// printNodes prints the answer of `node list`.
func (e env) printNodes(resp *adminpb.ListNodesResponse) {
	list := nodesJSON{Nodes: []nodeJSON{}}
	var rows [][]string
	for _, n := range resp.Nodes {
		j := nodeJSON{
			ID: n.NodeId, Name: n.Name, PeerURLs: notNil(n.PeerUrls), ClientURLs: notNil(n.ClientUrls),
			Version: n.Version, Alive: n.Alive, Replicas: n.Replicas, Zone: n.Zone, Role: n.Role, Draining: n.Draining,
		}
		leaders, used, free := "-", "-", "-"
		if n.Alive {
			j.Load = &nodeLoadJSON{Leaders: n.Leaders, DiskUsedBytes: n.DiskUsed, DiskFreeBytes: n.DiskFree}
			leaders, used, free = decimal(n.Leaders), sizeText(n.DiskUsed), sizeText(n.DiskFree)
		}
		list.Nodes = append(list.Nodes, j)
		rows = append(rows, cells(
			strconv.FormatUint(j.ID, 16), orDash(j.Name), j.Alive, j.Replicas, leaders, used, free,
			orDash(j.Version), orDash(strings.Join(j.PeerURLs, ",")), orDash(strings.Join(j.ClientURLs, ",")),
			orDash(j.Zone), nodeState(j.Role, j.Draining, j.Replicas),
		))
	}
	e.out.json(list)
	e.out.table([]string{"ID", "NAME", "ALIVE", "REPLICAS", "LEADERS", "DISK USED", "DISK FREE", "VERSION", "PEER ADDRS", "CLIENT ADDRS", "ZONE", "ROLE"}, rows)
}

// nodeName is the name of a node, or its id if the name says nothing. The id 0, which means no node, is a dash.
func nodeName(id uint64, names map[uint64]string) string {
	if id == 0 {
		return "-"
	}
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
