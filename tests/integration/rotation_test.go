package integration

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestThePeerAuthorityIsReplacedWithoutAFailedWrite(t *testing.T) {
	t.Parallel()
	old, next := certificates.NewAuthority(t), certificates.NewAuthority(t)
	trusted := filepath.Join(t.TempDir(), "ca")
	certificates.Join(t, trusted, old.File)
	pairs, urls, revoked := map[string]certificates.Pair{}, map[string]url.URL{}, old.Revoke(t)
	var members []string
	for _, name := range []string{"n1", "n2", "n3"} {
		pairs[name], urls[name] = old.Issue(t, name, nil), url.URL{Scheme: "https", Host: ports.Loopback(t)}
		members = append(members, name+"=https://"+urls[name].Host)
	}
	e := startElastic(t, 3, testcluster.Options{Configure: func(c *config.Config) {
		c.PeerTLS = transport.TLSInfo{CertFile: pairs[c.Name].Cert, KeyFile: pairs[c.Name].Key, TrustedCAFile: trusted, CRLFile: revoked}
		c.InitialCluster = strings.Join(members, ",")
		c.ListenPeerURLs, c.InitialAdvertisePeerURLs = []url.URL{urls[c.Name]}, []url.URL{urls[c.Name]}
	}})
	pairs["proxy"] = old.Issue(t, "proxy", nil)
	proxy := testcluster.StartProxy(t, testcluster.Options{Configure: func(c *config.Config) {
		c.PeerTLS = transport.TLSInfo{CertFile: pairs["proxy"].Cert, KeyFile: pairs["proxy"].Key, TrustedCAFile: trusted, CRLFile: revoked}
	}}, "https://"+urls["n1"].Host)
	trusts := func(authorities int) func(*adminpb.ClusterStatusResponse) bool {
		return func(st *adminpb.ClusterStatusResponse) bool {
			return isHealthy(st) && len(st.Tls) == 4 && len(st.Warnings) == 8 && !slices.ContainsFunc(st.Tls, func(s *adminpb.ServerTLS) bool {
				return len(s.Files) != 3 || len(s.Files[1].Fingerprints) != authorities
			})
		}
	}
	e.awaitStatus("the old authority", trusts(1))

	writing, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	for _, client := range []*clientv3.Client{e.Nodes[0].Client(), e.Nodes[1].Client(), e.Nodes[2].Client(), proxy.Client()} {
		kv := pb.NewKVClient(client.ActiveConnection())
		writers.Go(func() {
			for writing.Err() == nil {
				if _, err := kv.Put(writing, &pb.PutRequest{Key: []byte("k")}); err != nil && writing.Err() == nil {
					t.Errorf("a write has failed: %v", err)
				}
			}
		})
	}
	stranger := old.Client(t, old.Issue(t, "stranger", nil))
	open, err := tls.Dial("tcp", urls["n1"].Host, stranger)
	must(t)(nil, err)
	defer open.Close()

	certificates.Join(t, trusted, old.File, next.File)
	e.awaitStatus("both authorities", trusts(2))
	for name, pair := range pairs {
		pair.Replace(t, next.Issue(t, name, nil))
		e.awaitStatus("a new certificate", trusts(2))
	}
	certificates.Join(t, trusted, next.File)
	e.awaitStatus("the new authority", trusts(1))
	must(t)(nil, open.SetReadDeadline(time.Now().Add(30*time.Second)))
	if _, err := io.Copy(io.Discard, open); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("a connection of the old authority stays open")
	}
	e.awaitStatus("the end of the old connections", trusts(1))

	must(t)(nil, os.Truncate(pairs["proxy"].Key, 100))
	e.awaitStatus("the proxy's damaged key", func(st *adminpb.ClusterStatusResponse) bool {
		return len(st.Problems) == 1 && strings.HasPrefix(st.Problems[0].Message, "Proxy") && strings.Contains(st.Problems[0].Message, pairs["proxy"].Key+" has a PEM block")
	})
}
