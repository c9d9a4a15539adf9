package placementpb

import (
	"cmp"
	"slices"
)

// Bounds on the list of proxies, which every server receives whole with its first cut.
const (
	MaxProxies    = 4096
	MaxProxyBytes = 1024
)

// ProxyList is the standalone proxies of a cluster, ascending by id. A value is immutable.
type ProxyList []*Proxy

func (l ProxyList) find(id uint64) (at int, found bool) {
	return slices.BinarySearchFunc(l, id, func(p *Proxy, id uint64) int { return cmp.Compare(p.Id, id) })
}

// Get returns the proxy with an id, or nil.
func (l ProxyList) Get(id uint64) *Proxy {
	if at, found := l.find(id); found {
		return l[at]
	}
	return nil
}

// Named returns the ids of the proxies that have a name.
func (l ProxyList) Named(name string) (ids []uint64) {
	for _, p := range l {
		if p.Name == name {
			ids = append(ids, p.Id)
		}
	}
	return ids
}

// With returns the list after a change.
func (l ProxyList) With(c *ProxyChange) ProxyList {
	next := slices.Clone(l)
	for _, id := range c.GetRemove() {
		if at, found := next.find(id); found {
			next = slices.Delete(next, at, at+1)
		}
	}
	for _, p := range c.GetSet() {
		if at, found := next.find(p.Id); found {
			next[at] = p
		} else {
			next = slices.Insert(next, at, p)
		}
	}
	return next
}
