package helm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"
)

const (
	// gateway is the tests' own address on the bridge of the pods. It serves DNS.
	gateway       = "10.244.0.1"
	serviceRange  = "10.96.0.0/16"
	clusterDomain = "cluster.local"
)

// network gives pods their addresses, and does the work of cluster DNS and kube-proxy.
type network struct {
	links atomic.Uint32

	mu    sync.Mutex
	names map[string][]string
	// backends are the ready endpoints behind each address and port of a Service.
	backends map[string][]string
	// listeners has one for every key that backends has had.
	listeners map[string]net.Listener
}

func startNetwork(t *testing.T) *network {
	n := &network{listeners: map[string]net.Listener{}}
	conn := must(net.ListenPacket("udp", gateway+":53"))(t)
	go n.serveDNS(conn)
	before := net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("udp", conn.LocalAddr().String())
	}}
	t.Cleanup(func() {
		net.DefaultResolver = before
		conn.Close()
		for _, l := range n.listeners {
			l.Close()
		}
	})
	return n
}

// update publishes the Services and their ready endpoints.
func (n *network) update(services []service, slices []endpointSlice) error {
	names, backends := map[string][]string{}, map[string][]string{}
	for _, s := range services {
		name, headless := fmt.Sprintf("%s.%s.svc.%s.", s.Metadata.Name, s.Metadata.Namespace, clusterDomain), s.Spec.ClusterIP == "None"
		front := map[string]string{}
		if !headless {
			names[name] = []string{s.Spec.ClusterIP}
			for _, p := range s.Spec.Ports {
				front[p.Name] = net.JoinHostPort(s.Spec.ClusterIP, strconv.Itoa(p.Port))
			}
		}
		for _, slice := range slices {
			if slice.Metadata.Namespace != s.Metadata.Namespace || slice.Metadata.Labels["kubernetes.io/service-name"] != s.Metadata.Name {
				continue
			}
			for _, e := range slice.Endpoints {
				switch {
				case !e.Conditions.Ready:
				case headless:
					names[name], names[e.Hostname+"."+name] = append(names[name], e.Addresses...), e.Addresses
				default:
					for _, p := range slice.Ports {
						backends[front[p.Name]] = append(backends[front[p.Name]], net.JoinHostPort(e.Addresses[0], strconv.Itoa(p.Port)))
					}
				}
			}
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names, n.backends = names, backends
	for address := range backends {
		if n.listeners[address] == nil {
			l, err := net.Listen("tcp", address)
			if err != nil {
				return err
			}
			n.listeners[address] = l
			go n.serveService(l)
		}
	}
	return nil
}

func (n *network) serveService(l net.Listener) {
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		n.mu.Lock()
		backends := n.backends[l.Addr().String()]
		n.mu.Unlock()
		go func() {
			defer client.Close()
			if len(backends) == 0 {
				return
			}
			server, err := net.DialTimeout("tcp", backends[rand.N(len(backends))], time.Second)
			if err != nil {
				return
			}
			// Either side sees an error as a closed connection.
			go func() { _, _ = io.Copy(server, client); server.Close() }()
			_, _ = io.Copy(client, server)
		}()
	}
}

func (n *network) serveDNS(conn net.PacketConn) {
	for buffer := make([]byte, 1500); ; {
		size, from, err := conn.ReadFrom(buffer)
		if err != nil {
			return
		}
		var m dnsmessage.Message
		if m.Unpack(buffer[:size]) != nil || len(m.Questions) != 1 {
			continue
		}
		q := m.Questions[0]
		n.mu.Lock()
		addresses := n.names[strings.ToLower(q.Name.String())]
		n.mu.Unlock()
		m.Response, m.Authoritative, m.Additionals = true, true, nil
		if len(addresses) == 0 {
			m.RCode = dnsmessage.RCodeNameError
		}
		for _, address := range addresses {
			if q.Type == dnsmessage.TypeA {
				m.Answers = append(m.Answers, dnsmessage.Resource{
					Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: netip.MustParseAddr(address).As4()},
				})
			}
		}
		if answer, err := m.Pack(); err == nil {
			_, _ = conn.WriteTo(answer, from) // The client repeats its question.
		}
	}
}

// link is the network namespace of a pod. No address is used twice.
type link struct {
	namespace *os.File
	address   string
}

func (n *network) newLink() (*link, error) {
	number := n.links.Add(1)
	l := &link{address: netip.AddrFrom4([4]byte{10, 244, byte(128 + number>>8), byte(number)}).String()}
	if err := onThread(func() (err error) {
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			l.namespace, err = os.Open("/proc/thread-self/ns/net")
		}
		return err
	}); err != nil {
		return nil, err
	}
	return l, errors.Join(
		ip(fmt.Sprintf("link add name pod%d type veth peer name eth0 netns /proc/%d/fd/%d", number, os.Getpid(), l.namespace.Fd()),
			fmt.Sprintf("link set pod%d master pods up", number)),
		l.inside(func() error {
			return ip("link set lo up", "address add "+l.address+"/16 dev eth0", "link set eth0 up", "route add "+serviceRange+" via "+gateway)
		}))
}

// cutPods makes the other pods unreachable, or with "delete" reachable again. Probes still pass.
func (l *link) cutPods(action string) error {
	return l.inside(func() error { return ip("route " + action + " blackhole 10.244.128.0/17") })
}

func (l *link) inside(do func() error) error {
	return onThread(func() error {
		if err := unix.Setns(int(l.namespace.Fd()), unix.CLONE_NEWNET); err != nil {
			return err
		}
		return do()
	})
}

// onThread runs do on a thread that ends with it, so that nothing else runs in its namespace.
func onThread(do func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		done <- do()
	}()
	return <-done
}

// The main thread stays in the sandbox's namespace: a goroutine that locks it cannot end it.
func init() { runtime.LockOSThread() }
