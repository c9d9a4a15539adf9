package transport

import (
	"context"
	"fmt"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/hawser-kv/hawser/range/peernet"
)

// Direct holds a standalone proxy's connections to the members. They carry no Raft messages, and
// the members keep nothing about them once they close. Despite the name, they move to a relay when a link fails.
// It is safe for concurrent use.
type Direct struct {
	cfg     Config
	network *peernet.Network

	mu sync.RWMutex
	// routes probes the members and finds relays to them. It is nil until their cluster is known.
	routes *peernet.Network
	urls   map[uint64][]string
	conns  map[uint64]*memberConn
}

// NewDirect returns a Direct without members. The caller must call Stop.
func NewDirect(network peernet.Config) *Direct {
	d := &Direct{cfg: Config{Network: network}, network: peernet.New(network), conns: make(map[uint64]*memberConn)}
	d.cfg.ensureDefaults()
	return d
}

// Dial returns a connection to the peer URLs that urls returns at each attempt. The caller closes it.
func (d *Direct) Dial(urls func() []string) (*grpc.ClientConn, error) {
	return d.newClient(grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return d.network.DialDirect(ctx, urls()) }))
}

// dialMember returns a connection to a member, which follows the route to it. Without routes, each
// attempt begins at the next of its URLs, so that one which leads to the wrong process cannot hide the others.
func (d *Direct) dialMember(node uint64) (_ *memberConn, err error) {
	c := new(memberConn)
	var attempts atomic.Uint64
	c.ClientConn, err = d.newClient(c.dialWith(func(ctx context.Context) (net.Conn, error) {
		d.mu.RLock()
		routes, urls := d.routes, d.urls[node]
		d.mu.RUnlock()
		if routes != nil {
			return routes.Dial(ctx, node)
		}
		first := (attempts.Add(1) - 1) % uint64(max(len(urls), 1))
		return d.network.DialMember(ctx, peernet.Identity{Node: node}, slices.Concat(urls[first:], urls[:first]))
	}))
	return c, err
}

func (d *Direct) newClient(dialer grpc.DialOption) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///member", dialer,
		grpc.WithNoProxy(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: d.cfg.MinBackoff, Multiplier: 1.6, Jitter: 0.2, MaxDelay: d.cfg.MaxBackoff},
			MinConnectTimeout: d.network.MaxDialTimeout(),
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveTime, Timeout: keepaliveTimeout, PermitWithoutStream: true}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)),
		grpc.WithInitialWindowSize(streamWindow), grpc.WithInitialConnWindowSize(connWindow))
}

// SetCluster names the members' cluster. Call it once, before SetMembers: until then, any node may
// answer for a member, and none is reached through a relay.
func (d *Direct) SetCluster(id uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.routes == nil && d.conns != nil {
		cfg := d.cfg.Network
		cfg.ClusterID = id
		d.routes = peernet.New(cfg)
	}
}

// SetMembers replaces the members, given as peer URLs by node ID. A member whose URLs change
// keeps its Conn, which uses the new ones when it next connects. URLs that cannot be dialled fail
// only the calls to their member.
func (d *Direct) SetMembers(urls map[uint64][]string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.conns == nil {
		return nil // stopped
	}
	if d.routes != nil {
		usable := make(map[uint64][]string, len(urls))
		for node, list := range urls {
			if peernet.CheckURLs(list) == nil {
				usable[node] = list
			}
		}
		if err := d.routes.SetPeers(usable); err != nil {
			return fmt.Errorf("transport: %w", err)
		}
	}
	d.urls = urls
	for node, conn := range d.conns {
		if urls[node] == nil {
			delete(d.conns, node)
			go conn.Close() // it waits for its dialer, which takes the lock
		}
	}
	for node := range urls {
		if d.conns[node] != nil {
			continue
		}
		conn, err := d.dialMember(node)
		if err != nil {
			return fmt.Errorf("transport: node %x: %w", node, err)
		}
		d.conns[node] = conn
	}
	return nil
}

// Conn returns the connection to a member. It does not block.
func (d *Direct) Conn(node uint64) (grpc.ClientConnInterface, error) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if conn := d.conns[node]; conn != nil {
		return conn.ClientConn, nil
	}
	return nil, fmt.Errorf("node %x is not a member", node)
}

// Verify runs check on the connection to a member. If it fails, the socket that was in use before
// is closed, so that the member's URLs are resolved and dialled again.
func (d *Direct) Verify(node uint64, check func() error) error {
	d.mu.RLock()
	conn := d.conns[node]
	d.mu.RUnlock()
	if conn == nil {
		return fmt.Errorf("node %x is not a member", node)
	}
	closeSocket := conn.closer()
	err := check()
	if err != nil {
		closeSocket()
	}
	return err
}

// Stop closes all connections.
func (d *Direct) Stop() {
	d.mu.Lock()
	conns, routes := d.conns, d.routes
	d.conns = nil
	d.mu.Unlock()
	for _, conn := range conns {
		_ = conn.Close() // fails only if it is closed already
	}
	d.network.Stop()
	if routes != nil {
		routes.Stop()
	}
}
