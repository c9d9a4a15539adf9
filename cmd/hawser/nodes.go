package main

import (
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func nodeCommand(a *app) *cobra.Command {
	cmd := group("node", "List, label, drain and remove the nodes of a running cluster", "")
	e := a.newEnv(cmd)
	undrain := &job{env: e}
	a.addWithOutput(cmd,
		&cobra.Command{Use: "list", Short: "List the nodes, their load, when their disks would be full, and the proxies", Args: cobra.NoArgs, RunE: showing(e, (*admin).ListNodes, e.printNodes)},
		&cobra.Command{Use: "undrain NODE", Short: "Let a drained node hold ranges again", Args: cobra.ExactArgs(1), RunE: startingJob(undrain.undrainNode)},
		nodeLabelCommand(e), nodeDrainCommand(e), nodeRemoveCommand(e))
	return cmd
}

// printNodes prints the answer of `node list`.
func (e env) printNodes(resp *adminpb.ListNodesResponse) {
	e.out.json(object{{"nodes", each(resp.Nodes, nodeJSON)}, {"proxies", each(resp.Proxies, proxyJSON)}})
	e.out.table([]string{"ID", "NAME", "ALIVE", "REPLICAS", "LEADERS", "DISK USED", "DISK FREE", "VERSION", "PEER ADDRS", "CLIENT ADDRS", "ZONE", "ROLE", "LABELS", "GROWTH/DAY", "FULL IN"},
		each(resp.Nodes, nodeRow))
	printProxies(&e.out, resp.Proxies)
}

// nodeJSON has no load for a node that does not answer.
func nodeJSON(n *adminpb.NodeInfo) object {
	return fields(n, "id=node_id", "name", "peer_urls", "client_urls", "version", "alive", "replicas", "zone", "role", "draining", "labels").
		with("load", nullUnless(n.Alive, fields(n, "leaders", "disk_used_bytes=disk_used", "disk_free_bytes=disk_free", "disk_growth_bytes_per_day=disk_growth,null").
			with("disk_full_in_days", daysUntilFull(n))))
}

func nodeRow(n *adminpb.NodeInfo) []string {
	leaders, used, free := "-", "-", "-"
	if n.Alive {
		leaders, used, free = decimal(n.Leaders), sizeText(n.DiskUsed), sizeText(n.DiskFree)
	}
	return cells(
		strconv.FormatUint(n.NodeId, 16), orDash(n.Name), n.Alive, n.Replicas, leaders, used, free,
		orDash(n.Version), orDash(strings.Join(n.PeerUrls, ",")), orDash(strings.Join(n.ClientUrls, ",")),
		orDash(n.Zone), nodeState(n.Role, n.Draining, n.Replicas), labelsText(withoutZone(n.Labels)),
		known(n.DiskGrowth, "-", growthText), known(daysUntilFull(n), "-", fullInText),
	)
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
