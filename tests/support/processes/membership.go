package processes

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// NewMember reserves addresses for one more member and appends it to Members. It neither tells the
// running servers nor starts a process.
func (c *Cluster) NewMember() (*Member, error) {
	place := len(c.Members)
	m := &Member{Name: fmt.Sprintf("n%d", place+1), PeerTLS: c.opt.PeerTLS, cluster: c, place: place}
	addresses := []*string{&m.Client, &m.Peer}
	if c.delayed() {
		addresses = append(addresses, &m.behindForwarder)
	}
	for _, address := range addresses {
		r, err := c.opt.Network.reserve(place)
		if err != nil {
			return nil, err
		}
		c.reserved = append(c.reserved, r)
		*address = r.Address
	}
	c.Members = append(c.Members, m)
	return m, nil
}

// Join starts a member that was added. members is the list in the response to MemberAdd.
func (m *Member) Join(members []*pb.Member) error {
	var initial []string
	for _, listed := range members {
		for _, url := range listed.PeerURLs {
			name := cmp.Or(listed.Name, fmt.Sprintf("%x", listed.ID))
			if url == m.PeerURL() {
				name = m.Name
			}
			initial = append(initial, name+"="+url)
		}
	}
	m.Flags = append(m.Flags, "--initial-cluster", strings.Join(initial, ","), "--initial-cluster-state", "existing")
	return m.Start()
}

// AwaitExit waits for a process that is expected to end by itself, and returns its exit code.
func (m *Member) AwaitExit(ctx context.Context) (int, error) {
	ctx, cancel := m.cluster.limit(ctx)
	defer cancel()
	state, err := m.current().Wait(ctx)
	if err != nil {
		return 0, fmt.Errorf("%s does not exit: %w", m.Name, err)
	}
	return state.ExitCode(), nil
}
