package node

import (
	"net"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/peernet"
)

// listen opens the peer port, if that is not done yet. A node that has always been alone keeps
// it closed until a member is added or --accept-proxies or --accept-joins is set, because the port
// gives access to all data.
func (p *peering) listen() error {
	p.listening.Lock()
	defer p.listening.Unlock()
	if p.listening.done || p.ctx.Err() != nil {
		return nil
	}
	if err := p.n.listenForPeers(); err != nil {
		return err
	}
	p.listening.done = true
	p.n.serveOn(p.n.peerListeners, func(l net.Listener) error { return p.server.Serve(p.transport.Listen(l)) })
	return nil
}

// CanListen tries the peer port without serving it, so that a refused request leaves it closed.
func (p *peering) CanListen() error {
	p.listening.Lock()
	defer p.listening.Unlock()
	if p.listening.done {
		return nil
	}
	err := p.n.listenForPeers()
	p.n.closePeerListeners()
	return err
}

// followMembers connects to the members of a list, and to no other node.
func (p *peering) followMembers(l *placementpb.NodeList) {
	self := p.core.NodeID
	if l.Generation() > p.generation {
		p.generation = l.Generation()
		p.n.log.Info("cluster members", zap.Uint64("generation", p.generation), zap.Strings("members", describeMembers(l)))
	}
	peers := make(map[uint64][]string)
	var voters, sequencers []uint64
	for i, m := range l.Nodes {
		// Founders beyond the first five do not lead before the members change.
		founderWithoutVote := l.Generation() == 0 && i >= placementpb.MaxMetaVoters
		if !m.Role.IsLearner() && !founderWithoutVote && (m.Started() || l.Generation() == 0) {
			voters = append(voters, m.NodeId)
		}
		if m.NodeId == self {
			continue
		}
		if err := peernet.CheckURLs(m.PeerUrls); err != nil {
			// The members are committed, so failing here would stop this node at every start.
			p.n.log.Warn("cannot dial peer; correct its URLs with `etcdctl member update`",
				zap.Stringer("node", placementpb.NodeID(m.NodeId)), zap.Error(err))
			continue
		}
		peers[m.NodeId] = m.PeerUrls
		if !founderWithoutVote {
			sequencers = append(sequencers, m.NodeId)
		}
	}
	var err error
	if len(l.Nodes) > 1 || p.n.cfg.Several() || p.n.cfg.AcceptProxies || p.n.cfg.AcceptJoins {
		err = p.listen()
	} else if p.n.force.Forced {
		// The port was open in the old cluster, whose proxies learn only there that it has ended.
		if err := p.listen(); err != nil {
			p.n.log.Info("the peer port stays closed, so proxies of the old cluster are not told of the new one", zap.Error(err))
		}
	}
	if err == nil {
		err = p.transport.SetPeers(peers)
	}
	if err != nil {
		p.n.fail(err)
		return
	}
	p.voters.Store(&voters)
	background.Wake(p.relinked)
	p.link.SetOthers(sequencers)
}

func describeMembers(l *placementpb.NodeList) []string {
	out := make([]string, len(l.Nodes))
	for i, m := range l.Nodes {
		out[i] = placementpb.NodeID(m.NodeId).String() + " " + m.Role.Name()
	}
	return out
}
