package meta

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// CheckProxyChange returns the reason to reject a change of the proxies, which is meant for the operator.
func (s *State) CheckProxyChange(c *placementpb.ProxyChange) error {
	if s.Version() < placementpb.ProxiesVersion {
		return fmt.Errorf("the list of proxies needs cluster version %d; run `hawser upgrade finish`", placementpb.ProxiesVersion)
	}
	if len(c.GetSet())+len(c.GetRemove()) == 0 {
		return errors.New("the request names no proxy")
	}
	for _, p := range c.Set {
		if p.GetId() == 0 || p.Name == "" {
			return errors.New("a proxy needs an id and a name")
		}
		if size := proto.Size(p); size > placementpb.MaxProxyBytes {
			return fmt.Errorf("the name and the advertised URLs of the proxy take %d bytes; use at most %d", size, placementpb.MaxProxyBytes)
		}
	}
	if len(s.Proxies.With(c)) > placementpb.MaxProxies {
		return fmt.Errorf("a cluster can have at most %d proxies; remove those that are gone with `hawser node remove`", placementpb.MaxProxies)
	}
	return nil
}

func (s *State) changeProxies(e *entry, c *placementpb.ProxyChange) error {
	if err := s.CheckProxyChange(c); err != nil {
		return e.invalid("change of proxies: %v", err)
	}
	for _, id := range c.Remove {
		e.drop(rowKey(proxyRow, id))
	}
	for _, p := range c.Set {
		e.set(rowKey(proxyRow, p.Id), p)
	}
	s.Proxies = s.Proxies.With(c)
	return nil
}
