package integration

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// watchOverGateway begins a watch of everything over the JSON gateway, on a connection of its own, and returns when it is created.
func watchOverGateway(t *testing.T, p *testcluster.Process) net.Conn {
	conn, err := p.Dial(t.Context())
	if err != nil {
		t.Error(err)
		return nil
	}
	t.Cleanup(func() { _ = conn.Close() }) // it may have been closed by the test
	if err := conn.(*net.TCPConn).SetReadBuffer(64 * kib); err != nil {
		t.Error(err)
	}
	const body = `{"create_request":{"key":"AA==","range_end":"AA=="}}`
	if _, err := fmt.Fprintf(conn, "POST /v3/watch HTTP/1.1\r\nHost: node\r\nContent-Length: %d\r\n\r\n%s", len(body), body); err != nil {
		t.Error(err)
	}
	for answer := bufio.NewScanner(conn); ; {
		if !answer.Scan() {
			t.Errorf("the watch has ended: %v", answer.Err())
			return conn
		}
		if strings.Contains(answer.Text(), `"created":true`) {
			return conn
		}
	}
}

// TestSilentWatchersOverTheGateway: many that wait, and some that do not read what there is for them, take bounded memory, and none when
// they are gone.
func TestSilentWatchersOverTheGateway(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	const waiting, deaf, values = 1000, 20, 100
	p := testcluster.StartProcess(t, testcluster.ProcessOptions{Splits: []string{"m"}})
	value := string(bytes.Repeat([]byte("v"), 256*kib))
	client := p.Client()
	if _, err := client.Put(t.Context(), "first", value); err != nil {
		t.Fatal(err)
	}
	before := p.Report()
	watch := func(n int) func() {
		conns := make([]net.Conn, n)
		inParallel(n, func(i int) { conns[i] = watchOverGateway(t, p) })
		if r := p.Report(); r.Watchers != n {
			t.Errorf("%d watchers, want %d", r.Watchers, n)
		}
		return func() {
			for _, c := range conns {
				if c != nil {
					c.Close()
				}
			}
		}
	}
	leave := watch(waiting)
	t.Log(before, "->", comesDownTo(t, p, "1,000 watchers over the gateway", before, 160*mib))
	leave()
	waitForPeace(t, p, before, 16*mib)

	leave = watch(deaf)
	for i := range values {
		if _, err := client.Put(t.Context(), fmt.Sprint("k", i), value); err != nil {
			t.Fatal(err)
		}
	}
	t.Log(comesDownTo(t, p, "20 watchers that do not read 25 MiB", before, 160*mib))
	leave()
	waitForPeace(t, p, before, 32*mib)
}
