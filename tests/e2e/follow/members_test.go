package follow

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/support/processes"
)

// peerLinks carries the connections between three etcd members, and can isolate the first.
type peerLinks struct {
	listeners [3]net.Listener
	// isolated ends the first member's connections.
	isolated context.Context
	isolate  context.CancelFunc
	relaying [3]sync.Once
}

func (r rig) peerLinks() *peerLinks {
	p := new(peerLinks)
	p.isolated, p.isolate = context.WithCancel(r.ctx)
	for i := range p.listeners {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		r.must(l, err)
		r.Cleanup(func() { _ = l.Close() })
		p.listeners[i] = l
	}
	return p
}

func (p *peerLinks) url(member int) string { return "http://" + p.listeners[member].Addr().String() }

func (p *peerLinks) config(m *processes.Member, all []*processes.Member, dataDir string) string {
	var cluster []string
	for i, other := range all {
		cluster = append(cluster, other.Name+"="+p.url(i))
	}
	i := slices.Index(all, m)
	p.relaying[i].Do(func() {
		go func() {
			for in, err := p.listeners[i].Accept(); err == nil; in, err = p.listeners[i].Accept() {
				go p.relay(in, m.Peer, i == 0)
			}
		}()
	})
	return fmt.Sprintf("name: %s\ndata-dir: %s\ninitial-cluster: %s\nlisten-peer-urls: %s\ninitial-advertise-peer-urls: %s\n"+
		"listen-client-urls: %[6]s\nadvertise-client-urls: %[6]s\n", m.Name, dataDir, strings.Join(cluster, ","), m.PeerURL(), p.url(i), m.ClientURL())
}

// relay knows the sender by its URL, which Raft's requests have in a header.
func (p *peerLinks) relay(in net.Conn, to string, ofFirst bool) {
	defer in.Close()
	out, err := net.Dial("tcp", to)
	if err != nil {
		return
	}
	defer out.Close()
	go func() {
		_, _ = io.Copy(in, out)
		_ = in.Close()
	}()
	watched := false
	for buffer := make([]byte, 32<<10); ; {
		n, err := in.Read(buffer)
		if !watched && (ofFirst || bytes.Contains(buffer[:n], []byte("X-Peerurls: "+p.url(0)+"\r"))) {
			watched = true
			defer context.AfterFunc(p.isolated, func() { _ = in.Close() })()
		}
		if err != nil || watched && p.isolated.Err() != nil {
			return
		}
		if _, err := out.Write(buffer[:n]); err != nil {
			return
		}
	}
}

// The calls bypass the retries of etcd's client, and the fault lasts.
func TestForwardingAvoidsAMemberWithoutALeader(t *testing.T) {
	onlyInLongRuns(t)
	r := serialRig(t)
	links := r.peerLinks()
	e, s := r.etcd(processes.Options{Members: 3, ConfigFile: links.config}), r.hawser(1, nil)
	serving(r).forward(e.settings(), s.Client)
	lease, err := s.Grant(r.ctx, 600)
	r.must(lease, err)
	kv, read := pb.NewKVClient(s.ActiveConnection()), &pb.RangeRequest{Key: []byte("k")}
	r.must(kv.Range(r.ctx, read))

	links.isolate()
	first, others := e.cluster.Client(r, e.cluster.Members[0]), e.cluster.Client(r, e.cluster.Members[1:]...)
	r.await("a member without a leader", func() bool {
		st, err := pb.NewMaintenanceClient(first.ActiveConnection()).Status(r.ctx, &pb.StatusRequest{})
		return err == nil && st.Leader == 0
	})
	r.await("a leader of the others", func() bool { _, err := others.Put(r.ctx, "k", ""); return err == nil })
	r.awaitCopy(others, s.Client)
	for i := range 30 {
		value := fmt.Append(nil, i)
		r.must(kv.Put(r.ctx, &pb.PutRequest{Key: read.Key, Value: value}))
		resp, err := kv.Range(r.ctx, read)
		if r.must(resp, err); !bytes.Equal(resp.Kvs[0].Value, value) {
			t.Fatalf("read %q after writing %q", resp.Kvs[0].Value, value)
		}
		r.must(s.KeepAliveOnce(r.ctx, lease.ID))
	}
	r.check(s.Client, nil).want("warning endpoint-unusable", e.cluster.Members[0].ClientURL())
	s.promote()
}
