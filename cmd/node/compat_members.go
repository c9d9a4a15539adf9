package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Names of package membership that earlier releases exported from here.
type (
	// Admission is membership.Admission.
	Admission = membership.Admission
	// BootstrappedError is membership.BootstrappedError.
	BootstrappedError = membership.BootstrappedError
	// MadeAnewError is membership.MadeAnewError.
	MadeAnewError = membership.MadeAnewError
	// RemovedError is membership.RemovedError.
	RemovedError = membership.RemovedError
	// ReplicasError is membership.ReplicasError.
	ReplicasError = membership.ReplicasError
)

// KnowsOther is Admission.KnowsOther.
func (c *Core) KnowsOther(node uint64, incarnation []byte) bool {
	return c.Admission.KnowsOther(node, incarnation)
}

// Register puts a node, which is this one, on record, and returns when all nodes have been
// told. While the sequencer does not serve it is asked again, until ctx ends. Errors are
// BootstrappedError, and those of the router.
func (m *members) Register(ctx context.Context, n *placementpb.Node) error {
	res, err := ask(ctx, func(done func(*placementpb.NodeResult, error)) func() { return m.client.Register(n, done) })
	if err != nil {
		return err
	}
	if err = m.Registered(res); errors.Is(err, membership.ErrRegistrationRefused) {
		return fmt.Errorf("%w (%w)", router.ErrTooManyRequests, err)
	}
	return err
}

// OpenProxyCore is OpenProxyFrontend, with the result in a Core whose other parts are nil.
func OpenProxyCore(cfg CoreConfig, id ProxyIdentity, peers *Peers) (*Core, error) {
	f, err := OpenProxyFrontend(cfg, id, peers)
	if err != nil {
		return nil, err
	}
	return coreAround(f), nil
}

// Core is Frontend, with the result in a Core whose other parts are nil.
func (p *Proxy) Core() *Core { return coreAround(p.front) }

func coreAround(f *Frontend) *Core {
	c := &Core{Frontend: f, Cluster: &Cluster{Keyspace: f.Keyspace}}
	c.copyFrontend()
	return c
}

// copyFrontend updates the fields that repeat the Frontend's. Wiring calls it after each step that
// sets some of them, and they do not change later.
func (c *Core) copyFrontend() {
	f := c.Frontend
	c.ClusterID, c.NodeID, c.Client, c.Auth, c.Alarms = f.ClusterID, f.NodeID, f.Client, f.Auth, f.Alarms
	c.Version, c.Meta, c.Members = f.Version, f.Meta, f.Members
	c.Frontier, c.Watch, c.Router = f.Frontier, f.Watch, f.Router
}
