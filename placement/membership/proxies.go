package membership

import (
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/feature"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// ErrProxyVersion is why a cluster that has not finished its first upgrade refuses standalone proxies.
var ErrProxyVersion = errors.New(feature.Proxies.Refusal())

// AdmitProxy returns why a standalone proxy may not talk to the sequencer on this member, or nil.
func (m *View) AdmitProxy(id uint64, version *Version) error {
	switch members := m.List(); {
	case members.Get(id) != nil || members.Removed(id):
		return errors.New("its id is that of a member; restart the proxy")
	// Before the first cut, only the data directory tells the version.
	case version.Current() == placementpb.Version1, !feature.Proxies.In(placementpb.VersionOf(version.Stored())):
		return ErrProxyVersion
	}
	return nil
}

// ForProxy returns the members as a standalone proxy needs them. It tells clusters apart by
// incarnations, so the list has this node's even before that is on record.
func (m *View) ForProxy() *placementpb.NodeList {
	l := m.List()
	if self := l.Get(m.nodeID); self != nil && !self.Started() {
		l = proto.CloneOf(l)
		l.Get(m.nodeID).Incarnation = slices.Clone(m.incarnation)
	}
	return l
}
