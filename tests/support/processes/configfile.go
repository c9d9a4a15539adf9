package processes

import (
	"context"
	"net"
	"os"
)

// commandLine returns the member's arguments. With Options.ConfigFile, it writes that file first.
func (m *Member) commandLine() ([]string, error) {
	if m.proxyArgs != nil {
		return m.proxyArgs, nil
	}
	render := m.cluster.opt.ConfigFile
	if render == nil {
		return m.args(), nil
	}
	file := m.dataDir() + ".yaml"
	return []string{"--config-file", file}, os.WriteFile(file, []byte(render(m, m.cluster.Members, m.dataDir())), 0o600)
}

// DialLocal connects to an address on the member's own loopback interface. The cluster must have a
// Network.
func (m *Member) DialLocal(ctx context.Context, address string) (conn net.Conn, err error) {
	err = inside(m.cluster.opt.Network.places[m.place], func() error {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", address)
		return err
	})
	return conn, err
}
