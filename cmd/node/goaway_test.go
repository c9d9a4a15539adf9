package node

import (
	"context"
	"crypto/tls"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

func TestAClientWithANewCertificateLosesNoCallWhenItsOldAuthorityGoes(t *testing.T) {
	t.Parallel()
	old, next := certificates.NewAuthority(t), certificates.NewAuthority(t)
	server, trusted := next.Issue(t, "server", nil), filepath.Join(t.TempDir(), "ca")
	certificates.Join(t, trusted, old.File, next.File)
	n, err := startSecure(t, func(c *config.Config) {
		c.ClientTLS = transport.TLSInfo{CertFile: server.Cert, KeyFile: server.Key, TrustedCAFile: trusted}
	})
	if err != nil {
		t.Fatal(err)
	}
	defer closeTest(t, n)
	var current atomic.Pointer[tls.Config]
	current.Store(next.Client(t, old.Issue(t, "client", nil)))
	as := next.Client(t)
	as.GetClientCertificate = func(r *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return current.Load().GetClientCertificate(r)
	}
	conn, err := grpc.NewClient(n.ClientAddr(), grpc.WithTransportCredentials(credentials.NewTLS(as)))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	kv := pb.NewKVClient(conn)
	// Its responses take several frames and writes.
	_, err = kv.Put(t.Context(), &pb.PutRequest{Key: []byte("large"), Value: []byte(strings.Repeat("v", 100_000))})
	watch, watchErr := pb.NewWatchClient(conn).Watch(t.Context())
	if err := errors.Join(err, watchErr); err != nil {
		t.Fatal(err)
	}
	calling, stop := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	for range 4 {
		callers.Go(func() {
			for calling.Err() == nil {
				_, putErr := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
				_, getErr := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("large")})
				if err := errors.Join(putErr, getErr); err != nil {
					t.Errorf("a call has failed: %v", err)
					return
				}
			}
		})
	}
	current.Store(next.Client(t, next.Issue(t, "client", nil)))
	certificates.Join(t, trusted, next.File)
	if response, err := watch.Recv(); err == nil { // It ends with the old connection.
		t.Errorf("the idle watch has sent %v", response)
	}
	stop()
	callers.Wait()
}
