package node

import (
	"net/url"
	"testing"
)

func TestPortIsSharedOnlyWithReusePort(t *testing.T) {
	for _, reuse := range []bool{false, true} {
		n := &process{Resources: new(Resources)}
		n.cfg.SocketOpts.ReusePort = reuse
		first, err := n.bind(anyPort[0])
		if err != nil {
			t.Fatal(err)
		}
		defer first.Close()
		second, err := n.bind(url.URL{Scheme: "http", Host: first.Addr().String()})
		if err == nil {
			defer second.Close()
		}
		if (err == nil) != reuse {
			t.Errorf("reuse-port=%t: second listener: %v", reuse, err)
		}
	}
}
