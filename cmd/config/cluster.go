package config

import (
	"cmp"
	"crypto/sha1"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

// Member is a node of --initial-cluster.
type Member struct {
	// ID is etcd's: it follows from the URLs and the token alone, so every node
	// computes the same.
	ID   uint64
	Name string
	// PeerURLs in the order of --initial-cluster.
	PeerURLs []url.URL
}

// Cluster is what --initial-cluster and --initial-cluster-token describe.
type Cluster struct {
	// ID is etcd's, of the members' ids.
	ID uint64
	// Members by ascending ID.
	Members []Member
}

// Member returns the member of a name.
func (c *Cluster) Member(name string) (Member, bool) {
	i := slices.IndexFunc(c.Members, func(m Member) bool { return m.Name == name })
	if i < 0 {
		return Member{}, false
	}
	return c.Members[i], true
}

// Cluster reads InitialCluster with etcd's checks. Its errors have etcd's texts.
func (c *Config) Cluster() (Cluster, error) {
	urls, err := parseCluster(c.InitialCluster)
	if err != nil {
		return Cluster{}, err
	}
	own, ok := urls[c.Name]
	if !ok {
		return Cluster{}, fmt.Errorf("couldn't find local name %q in the initial cluster configuration", c.Name)
	}
	if err := c.checkAdvertised(own); err != nil {
		return Cluster{}, err
	}
	if hasDuplicate(urls) {
		return Cluster{}, fmt.Errorf("initial cluster %s has duplicate url", formatMembers(urls))
	}
	var cluster Cluster
	for name, list := range urls { // in any order: sorted below
		cluster.Members = append(cluster.Members, Member{ID: memberID(list, c.InitialClusterToken), Name: name, PeerURLs: list})
	}
	slices.SortFunc(cluster.Members, func(a, b Member) int { return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Name, b.Name)) })
	for i, m := range cluster.Members {
		if i > 0 && cluster.Members[i-1].ID == m.ID {
			return Cluster{}, fmt.Errorf("member exists with identical ID %x: %s and %s", m.ID, cluster.Members[i-1].Name, m.Name)
		}
		if m.ID == 0 {
			return Cluster{}, errors.New("cannot use 0 as member id")
		}
	}
	cluster.ID = clusterID(cluster.Members)
	return cluster, nil
}

// Several says that InitialCluster names other nodes beside this one.
func (c *Config) Several() bool {
	cluster, err := c.Cluster()
	return err == nil && len(cluster.Members) > 1
}

// CheckedCluster is Cluster that also refuses URLs of several nodes that do not go together.
func (c *Config) CheckedCluster() (Cluster, error) {
	cluster, err := c.Cluster()
	if err != nil || len(cluster.Members) == 1 {
		return cluster, err
	}
	urls := slices.Clone(c.ListenPeerURLs)
	for _, m := range cluster.Members {
		urls = append(urls, m.PeerURLs...)
	}
	return cluster, c.checkPeerListeners(urls)
}

// checkPeerListeners checks that this node can talk to peers. urls are its own and theirs.
func (c *Config) checkPeerListeners(urls []url.URL) error {
	for _, u := range urls {
		if u.Scheme == "unixs" {
			return fmt.Errorf("%s: there is no TLS between nodes on Unix sockets, in etcd either; use unix", u.String())
		}
	}
	// Peers may differ, so that a cluster can change to TLS one member at a time.
	for _, u := range c.ListenPeerURLs {
		if IsSecure(u) && c.PeerTLS.Empty() && !c.PeerAutoTLS {
			return fmt.Errorf("TLS key/cert (--peer-cert-file, --peer-key-file) must be provided for peer url %s with HTTPS scheme", u.String())
		}
	}
	return nil
}

// parseCluster reads NAME=URL[,...]. A name that comes again has several URLs.
func parseCluster(text string) (map[string][]url.URL, error) {
	urls := make(map[string][]url.URL)
	for _, entry := range strings.Split(text, ",") {
		if entry == "" {
			continue
		}
		name, peer, _ := strings.Cut(entry, "=")
		u, err := parsePeerURL(strings.TrimSpace(peer))
		if err != nil {
			return nil, err
		}
		if name = strings.TrimSpace(name); name == "" {
			return nil, fmt.Errorf("%q has no name", entry)
		}
		urls[name] = append(urls[name], u)
	}
	return urls, nil
}

// parsePeerURL applies etcd's checks first, for their texts.
func parsePeerURL(s string) (url.URL, error) {
	urls, err := types.NewURLs([]string{s})
	if err != nil {
		return url.URL{}, err
	}
	return urls[0], checkURL(s, &urls[0])
}

// checkAdvertised checks that what this node advertises is what --initial-cluster says
// of it. Hosts that are written differently are compared by their addresses.
func (c *Config) checkAdvertised(own []url.URL) error {
	advertised := SortedURLStrings(c.InitialAdvertisePeerURLs)
	named := SortedURLStrings(own)
	if slices.Equal(slices.Compact(advertised), slices.Compact(named)) || sameEndpoints(c.InitialAdvertisePeerURLs, own) {
		return nil
	}
	missing := func(of, from []string) string {
		list := slices.DeleteFunc(slices.Clone(of), func(u string) bool { return slices.Contains(from, u) })
		return strings.Join(list, ","+c.Name+"=")
	}
	if m := missing(named, advertised); m != "" {
		return fmt.Errorf("--initial-cluster has %s=%s but missing from --initial-advertise-peer-urls=%s",
			c.Name, m, strings.Join(advertised, ","))
	}
	return fmt.Errorf("--initial-advertise-peer-urls has %s but missing from --initial-cluster=%s",
		strings.ReplaceAll(missing(advertised, named), ","+c.Name+"=", ","), c.Name+"="+strings.Join(named, ","+c.Name+"="))
}

func hasDuplicate(urls map[string][]url.URL) bool {
	all := SortedURLStrings(slices.Concat(slices.Collect(maps.Values(urls))...))
	return len(slices.Compact(all)) < len(all)
}

// formatMembers writes a cluster as etcd does in its errors.
func formatMembers(urls map[string][]url.URL) string {
	var pairs []string
	for name, list := range urls { // in any order: sorted below
		for _, u := range list {
			pairs = append(pairs, name+"="+u.String())
		}
	}
	slices.Sort(pairs)
	return strings.Join(pairs, ",")
}

// memberID is etcd's. SHA-1 protects nothing here.
func memberID(urls []url.URL, token string) uint64 {
	sum := sha1.Sum([]byte(strings.Join(SortedURLStrings(urls), "") + token))
	return binary.BigEndian.Uint64(sum[:])
}

// clusterID is of members by ascending id.
func clusterID(members []Member) uint64 {
	var b []byte
	for _, m := range members {
		b = binary.BigEndian.AppendUint64(b, m.ID)
	}
	sum := sha1.Sum(b)
	return binary.BigEndian.Uint64(sum[:])
}
