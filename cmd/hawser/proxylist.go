package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// This file shows and removes the standalone proxies of a cluster.

// maxListedProxies is how many an abridged status lists. Of more it has only the count.
const maxListedProxies = 10

func proxyState(p *adminpb.ServerAnswer) string {
	switch {
	case p.Stopped:
		return "stopped"
	case p.Error != "":
		return "down"
	}
	return "up"
}

func proxyJSON(p *adminpb.ServerAnswer) object {
	return fields(p, "id", "name").with("state", proxyState(p)).and(p, "release", "client_urls", "connections,null", "lag_revisions,null")
}

// proxiesText says how many proxies are up.
func proxiesText(proxies []*adminpb.ServerAnswer) string {
	up := slices.DeleteFunc(slices.Clone(proxies), func(p *adminpb.ServerAnswer) bool { return proxyState(p) != "up" })
	return fmt.Sprintf("%d of %d up", len(up), len(proxies))
}

// printProxies prints their table, if there are any.
func printProxies(out *output, proxies []*adminpb.ServerAnswer) {
	if len(proxies) == 0 {
		return
	}
	out.line("")
	out.table([]string{"PROXY", "ID", "STATUS", "VERSION", "CONNECTIONS", "LAG", "CLIENT ADDRS"}, each(proxies, func(p *adminpb.ServerAnswer) []string {
		return cells(p.Name, strconv.FormatUint(p.Id, 16), proxyState(p), orDash(p.Release),
			known(p.Connections, "-", decimal), known(p.LagRevisions, "-", decimal), orDash(strings.Join(p.ClientUrls, ",")))
	}))
}

// removeProxy removes the proxy with a name or an id from the cluster's list. isShared says that another has its name.
func (e env) removeProxy(ctx context.Context, text string) (gone *adminpb.ServerAnswer, isShared bool, _ error) {
	list, err := lookUp(ctx, e.conn, (*admin).ListNodes, &adminpb.ListNodesRequest{})
	if err != nil {
		return nil, false, err
	}
	id, err := nodeOf(text, each(list.Proxies, func(p *adminpb.ServerAnswer) *adminpb.NodeInfo { return &adminpb.NodeInfo{NodeId: p.Id, Name: p.Name} }))
	if err != nil {
		return nil, false, err
	}
	if _, err := ask(ctx, e, (*admin).RemoveProxy, &adminpb.RemoveProxyRequest{Id: id}); err != nil {
		return nil, false, err
	}
	gone = list.Proxies[slices.IndexFunc(list.Proxies, func(p *adminpb.ServerAnswer) bool { return p.Id == id })]
	return gone, slices.ContainsFunc(list.Proxies, func(p *adminpb.ServerAnswer) bool { return p != gone && p.Name == gone.Name }), nil
}
