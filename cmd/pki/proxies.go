package pki

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/hawser-kv/hawser/cmd/config"
)

// clientURLKey is the setting that identifies a standalone proxy.
const clientURLKey = "advertise-client-urls"

// isProxy reports whether `hawser init` has written a server's directory for a standalone proxy.
func (d *Directory) isProxy(server string) bool {
	return exists(filepath.Join(d.root, server, ProxyConfigFile))
}

// missingProxies returns the proxies that have no directory yet. It refuses a second use of a name or a port, also between
// proxies and the nodes that are being added.
func (d *Directory) missingProxies(proxies, addedNodes []Node) (added []Node, _ error) {
	urlOf := map[string]string{}
	for _, server := range d.servers {
		path := firstExisting(filepath.Join(d.root, server, ProxyConfigFile), filepath.Join(d.root, server, ConfigFile))
		if path == "" {
			continue
		}
		s, err := readSettings(path)
		if err != nil {
			return nil, err
		}
		urlOf[server] = s[clientURLKey].Value
	}
	for _, n := range addedNodes {
		for other, url := range urlOf {
			if err := n.checkPorts(other, url, client); err != nil && d.isProxy(other) {
				return nil, err
			}
		}
		urlOf[n.Name] = n.url(client)
	}
	for i, n := range proxies {
		hasName := func(other Node) bool { return strings.EqualFold(other.Name, n.Name) }
		switch {
		case slices.ContainsFunc(slices.Concat(addedNodes, proxies[:i]), hasName):
			return nil, PlanError{fmt.Errorf("the name %q is given twice", n.Name)}
		case n.Name == "root":
			return nil, PlanError{errors.New(`"root" is the operator's certificate; give the proxy another name`)}
		case d.isProxy(n.Name) && urlOf[n.Name] == n.url(client):
			continue
		}
		if err := d.checkNewName(n.Name); err != nil {
			return nil, err
		}
		for other, url := range urlOf {
			if err := n.checkPorts(other, url, client); err != nil {
				return nil, err
			}
		}
		added = append(added, n)
		urlOf[n.Name] = n.url(client)
	}
	return added, nil
}

// proxyConfiguration returns a proxy's checked configuration file. Of the settings of all nodes, it gets those that it cannot take
// from the members. It never gets root's first password.
func (n Node) proxyConfiguration(shared settings, plan Plan, peerURLs []string) ([]byte, error) {
	s := settingsOf(n.serverSettings("hawser-proxy"))
	maps.Copy(s, shared)
	maps.DeleteFunc(s, func(key string, _ yaml.Node) bool { return !config.AppliesToProxy(key) || config.IsShared(key) })
	members := slices.Compact(slices.Sorted(slices.Values(append(strings.Split(shared["join"].Value, ","), peerURLs...))))
	maps.Copy(s, settingsOf(map[string]string{"join": strings.Join(members, ",")}))
	for key, value := range settingsOf(plan.Settings) {
		// Without nodes, every setting is meant for the proxies, and the check below rejects one that they lack.
		if len(plan.Nodes) == 0 || config.AppliesToProxy(key) && !config.IsShared(key) {
			s[key] = value
		}
	}
	delete(s, "initial-root-password")
	s.dropEmpty()
	if s["name"].Value != n.Name {
		return nil, errors.New("the setting name belongs to each proxy, and cannot be set")
	}
	text, err := s.encode("The keys are the flags of `hawser proxy --help`.")
	if err == nil {
		err = config.CheckProxyFile(filepath.Join(n.Name, ProxyConfigFile), text)
	}
	return text, err
}
