package membership

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// ErrProxyVersion is why a standalone proxy does not serve a cluster whose members have not been migrated.
var ErrProxyVersion = fmt.Errorf("the cluster version is below %d: upgrade the members first, and the proxies after them", placementpb.MinVersion)

// AdmitProxy returns why a standalone proxy may not talk to the sequencer on this member, or nil.
func (m *View) AdmitProxy(id uint64) error {
	if members := m.List(); members.Get(id) != nil || members.Removed(id) {
		return errors.New("its id is that of a member; restart the proxy")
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
