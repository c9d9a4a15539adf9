package processes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/support/ports"
)

// Network is a network of its own for the members of a cluster, in which the way from
// one to another can be cut. Each member has a network namespace, with one link to a
// router, which is a namespace, too; clients are at the router. Nothing of it is seen
// outside, and it is gone with the process that made it.
//
// A nil Network is the loopback address.
type Network struct {
	router *os.File
	places []*os.File
	// open orders Close after the dials of forwarders, which may outlive their member.
	open sync.RWMutex
}

// ErrNoNetwork: this user, or this machine, cannot make a Network.
var ErrNoNetwork = errors.New("no network of its own")

// NewNetwork makes a network with places for so many members.
func NewNetwork(places int) (*Network, error) {
	switch _, err := exec.LookPath("ip"); {
	case os.Geteuid() != 0:
		return nil, fmt.Errorf("%w: it needs root", ErrNoNetwork)
	case err != nil:
		return nil, fmt.Errorf("%w: it needs iproute2: %w", ErrNoNetwork, err)
	}
	n := &Network{}
	if err := n.build(places); err != nil {
		n.Close()
		return nil, fmt.Errorf("%w: %w", ErrNoNetwork, err)
	}
	return n, nil
}

func (n *Network) build(places int) (err error) {
	if n.router, err = newNamespace(); err != nil {
		return err
	}
	if err := inside(n.router, func() error {
		return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0)
	}); err != nil {
		return fmt.Errorf("forward packets: %w", err)
	}
	if err := ip(n.router, "link set lo up"); err != nil {
		return err
	}
	for i := range places {
		place, err := newNamespace()
		if err != nil {
			return err
		}
		n.places = append(n.places, place)
		link := linkOf(i)
		err = errors.Join(
			ip(n.router, fmt.Sprintf("link add %s type veth peer name eth0 netns /proc/%d/fd/%d", link, os.Getpid(), place.Fd())),
			ip(n.router, fmt.Sprintf("address add %s/24 dev %s", routerOf(i), link)),
			ip(n.router, fmt.Sprintf("link set %s up", link)),
			ip(place, "link set lo up"),
			ip(place, fmt.Sprintf("address add %s/24 dev eth0", hostOf(i))),
			ip(place, "link set eth0 up"),
			ip(place, fmt.Sprintf("route add default via %s", routerOf(i))),
		)
		if err != nil {
			return err
		}
	}
	return nil
}

func linkOf(place int) string { return fmt.Sprintf("member%d", place) }

// hostOf is a member's address, routerOf the router's on its link.
func hostOf(place int) netip.Addr   { return netip.AddrFrom4([4]byte{10, 0, byte(place), 2}) }
func routerOf(place int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, byte(place), 1}) }

// Cut drops every packet from one member to another, in this direction alone. What is
// cut already stays so.
func (n *Network) Cut(from, to int) error {
	if err := n.Heal(from, to); err != nil {
		return err
	}
	return ip(n.router, "rule add "+ruleOf(from, to))
}

// Heal ends a Cut, if there is one.
func (n *Network) Heal(from, to int) error {
	err := ip(n.router, "rule del "+ruleOf(from, to))
	if err != nil && strings.Contains(err.Error(), "No such file or directory") {
		return nil // it was not cut
	}
	return err
}

// ruleOf makes the router throw away what comes over one member's link for another.
func ruleOf(from, to int) string {
	return fmt.Sprintf("iif %s to %s blackhole", linkOf(from), hostOf(to))
}

// Cap limits what a member sends, to members and clients alike. Its link queues up to 100 ms.
func (n *Network) Cap(place, bitsPerSecond int) error {
	return capDevice(n.places[place], "eth0", bitsPerSecond)
}

// SlowLine returns the option with which a client dials from a place that receives so many bits per second.
func (n *Network) SlowLine(place, bitsPerSecond int) (grpc.DialOption, error) {
	dial := func(ctx context.Context, address string) (conn net.Conn, err error) {
		err = n.at(place, func() error { conn, err = new(net.Dialer).DialContext(ctx, "tcp", address); return err })
		return conn, err
	}
	return grpc.WithContextDialer(dial), capDevice(n.router, linkOf(place), bitsPerSecond)
}

func capDevice(namespace *os.File, device string, bitsPerSecond int) error {
	return iproute(namespace, "tc", fmt.Sprintf("qdisc replace dev %s root tbf rate %dbit burst 64kb latency 100ms", device, bitsPerSecond))
}

// Close gives the network up. It lives on until the last process in it has ended.
func (n *Network) Close() {
	n.open.Lock()
	defer n.open.Unlock()
	for _, f := range append(n.places, n.router) {
		if f != nil {
			_ = f.Close() // nothing was written to it
		}
	}
	n.places, n.router = nil, nil
}

// reserve reserves a port for a member.
func (n *Network) reserve(place int) (r *ports.Reservation, err error) {
	if n == nil {
		return ports.Reserve(netip.AddrFrom4([4]byte{127, 0, 0, 1}))
	}
	err = inside(n.places[place], func() error {
		r, err = ports.Reserve(hostOf(place))
		return err
	})
	return r, err
}

// enter takes the calling thread, which the caller has locked, to the place of a member.
func (n *Network) enter(place int) error {
	if n == nil {
		return nil
	}
	return enter(n.places[place])
}

// dial connects a client.
func (n *Network) dial(ctx context.Context, address string) (conn net.Conn, err error) {
	var d net.Dialer
	if n == nil {
		return d.DialContext(ctx, "tcp", address)
	}
	err = inside(n.router, func() error {
		conn, err = d.DialContext(ctx, "tcp", address)
		return err
	})
	return conn, err
}

// dialOptions make gRPC clients dial in the network.
func (n *Network) dialOptions() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithContextDialer(n.dial)}
}

// newNamespace makes a network namespace, which lives as long as the file is open.
func newNamespace() (f *os.File, err error) {
	err = onThread(func() error {
		if err := syscall.Unshare(syscall.CLONE_NEWNET); err != nil {
			return os.NewSyscallError("unshare", err)
		}
		f, err = os.Open("/proc/thread-self/ns/net")
		return err
	})
	return f, err
}

func enter(namespace *os.File) error {
	return os.NewSyscallError("setns", unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET))
}

// inside does something in a namespace.
func inside(namespace *os.File, do func() error) error {
	return onThread(func() error {
		if err := enter(namespace); err != nil {
			return err
		}
		return do()
	})
}

// onThread does something on a thread that ends with it, so that nobody else gets to
// run in its namespace.
func onThread(do func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // and never unlocked
		done <- do()
	}()
	return <-done
}

func ip(namespace *os.File, args string) error { return iproute(namespace, "ip", args) }

// iproute runs one of iproute2's commands in a namespace.
func iproute(namespace *os.File, command, args string) error {
	return inside(namespace, func() error {
		if out, err := exec.Command(command, strings.Fields(args)...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s %s: %w: %s", command, args, err, bytes.TrimSpace(out))
		}
		return nil
	})
}
