// Package ports reserves TCP ports for servers that must be told their address before they
// listen, or that come back to it. A port that a test frees and uses later may be given to
// another test in between.
package ports

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"syscall"
	"testing"
)

// Reservation keeps an address for a server that comes, goes and comes back. Its
// socket is bound and never listens: as long as it is open the system gives the port
// to nobody who does not ask for it by number, and a server, which asks with
// SO_REUSEADDR as every Go program does, can listen on it.
type Reservation struct {
	// Address is host:port. While no server listens there, connections are refused.
	Address string
	fd      int
}

// Reserve reserves a port that the system chooses, of an IPv4 address. It is called in the
// network namespace of the server.
func Reserve(ip netip.Addr) (*Reservation, error) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	r := &Reservation{fd: fd}
	err = errors.Join(syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1),
		syscall.Bind(fd, &syscall.SockaddrInet4{Addr: ip.As4()}))
	if err != nil {
		r.Release()
		return nil, fmt.Errorf("reserve a port of %s: %w", ip, err)
	}
	bound, err := syscall.Getsockname(fd)
	if err != nil {
		r.Release()
		return nil, os.NewSyscallError("getsockname", err)
	}
	r.Address = netip.AddrPortFrom(ip, uint16(bound.(*syscall.SockaddrInet4).Port)).String()
	return r, nil
}

// Release gives the port back. It is called once.
func (r *Reservation) Release() { _ = syscall.Close(r.fd) } // nothing was written to it

// Consecutive returns the first of n addresses of 127.0.0.1 with consecutive ports, which are reserved until the test ends.
func Consecutive(t testing.TB, n int) string {
	t.Helper()
	for {
		first := netip.MustParseAddrPort(Loopback(t))
		var err error
		for i := 1; i < n && err == nil; i++ {
			var fd int
			if fd, err = syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0); err != nil {
				t.Fatal(err)
			}
			t.Cleanup((&Reservation{fd: fd}).Release)
			// With SO_REUSEADDR set first, it would share the port of another reservation.
			err = errors.Join(syscall.Bind(fd, &syscall.SockaddrInet4{Addr: first.Addr().As4(), Port: int(first.Port()) + i}),
				syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1))
		}
		if err == nil {
			return first.String()
		} else if !errors.Is(err, syscall.EADDRINUSE) {
			t.Fatal(err)
		}
	}
}

// Loopback returns an address of 127.0.0.1, as host:port, that is reserved until the test ends.
func Loopback(t testing.TB) string {
	t.Helper()
	r, err := Reserve(netip.AddrFrom4([4]byte{127, 0, 0, 1}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Release)
	return r.Address
}
