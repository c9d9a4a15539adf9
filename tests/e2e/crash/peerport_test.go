package crash

import (
	"crypto/tls"
	"net"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// A TLS peer port that could not accept a connection logs that, and accepts again afterwards.
func TestPeerPortSurvivesALackOfFileDescriptors(t *testing.T) {
	t.Parallel()
	c := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t), PeerTLS: true, Flags: []string{"--peer-auto-tls"}})
	m := c.Members[0]
	var limit unix.Rlimit
	must(t, unix.Prlimit(m.Pid(), unix.RLIMIT_NOFILE, nil, &limit))
	must(t, unix.Prlimit(m.Pid(), unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 3, Max: limit.Max}, nil))
	conn, err := net.Dial("tcp", m.Peer)
	must(t, err)
	defer conn.Close()
	await(t, "a warning", func() bool { return strings.Contains(m.Log(8<<10), "cannot accept connections from peers") })
	must(t, unix.Prlimit(m.Pid(), unix.RLIMIT_NOFILE, &limit, nil))
	must(t, tls.Client(conn, &tls.Config{InsecureSkipVerify: true}).HandshakeContext(within(t)))
}
