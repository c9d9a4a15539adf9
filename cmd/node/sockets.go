package node

import (
	"errors"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/hawser-kv/hawser/cmd/config"
)

// bind opens a listener without TLS and with the configured socket options. Its connections send less at once
// while the link is full.
func (n *process) bind(u url.URL) (l net.Listener, err error) {
	switch network, address := config.ListenAddress(u); {
	case network == "unix":
		l, err = n.bindSocketFile(n.socketPath(address))
	case n.cfg.SocketOpts.Empty():
		l, err = net.Listen(network, address)
	default:
		l, err = transport.NewListenerWithOpts(address, "http", transport.WithSocketOpts(&n.cfg.SocketOpts))
	}
	if err != nil {
		return nil, err
	}
	return n.sockets.Listen(l), nil
}

// bindSocketFile listens on a Unix socket. It replaces a file that a killed server left behind, but
// not one that somebody listens on. An embedded server does not remove one with a relative path when it
// stops, because the path may name another file by then.
func (n *process) bindSocketFile(path string) (net.Listener, error) {
	l, err := net.Listen("unix", path)
	if errors.Is(err, syscall.EADDRINUSE) && isLeftBehind(path) {
		if err := os.Remove(path); err != nil {
			return nil, err
		}
		l, err = net.Listen("unix", path)
	}
	if socket, ok := l.(*net.UnixListener); ok && n.cfg.Embedded {
		socket.SetUnlinkOnClose(filepath.IsAbs(path))
	}
	return l, err
}

// socketPath makes the path of an embedded server's Unix socket absolute, if that fits in an address.
func (n *process) socketPath(path string) string {
	absolute := n.startDir + "/" + path
	if n.startDir == "" || filepath.IsAbs(path) || strings.HasPrefix(path, "@") || len(absolute) >= len(syscall.RawSockaddrUnix{}.Path) {
		return path
	}
	return absolute
}
