package node

import (
	"context"
	"crypto/tls"
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/peernet"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

// Each of these questions has a connection of its own, so a handshake that is always cut off would never end.
func TestRepeatedQuestionsOutlastASlowHandshake(t *testing.T) {
	t.Parallel()
	const answer = "the peer's answer"
	ca := certificates.NewAuthority(t)
	n := &process{Resources: NewResources(time.Second), log: zap.NewNop(), tasks: tasksOf(t), diskless: true}
	n.cfg.ElectionTimeout, n.cfg.PeerTLS.TrustedCAFile = time.Second, ca.File
	if err := n.loadPeerTLS(); err != nil {
		t.Fatal(err)
	}
	network := peernet.New(n.peerNetwork())
	t.Cleanup(network.Stop)
	l, err := tls.Listen("tcp", "127.0.0.1:0", ca.SlowServer(t, network.DialTimeout()+100*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error { return status.Error(codes.Aborted, answer) }))
	go server.Serve(network.Listen(l))
	t.Cleanup(server.Stop)

	urls := config.URLStrings([]url.URL{{Scheme: "https", Host: l.Addr().String()}})
	standalone := &Proxy{process: n}
	standalone.beginBriefings()
	joins, ofProxy := n.joinNode(1).Network, n.asker(standalone.descriptionOf, 0)
	for name, ask := range map[string]func(context.Context) error{
		"a probe of --join": func(ctx context.Context) error {
			return runTask(ctx, func(t *background.Task) error {
				_, err := joins.Probe(t, urls, &placementpb.JoinProbe{})
				return err
			})
		},
		"a proxy's search": func(ctx context.Context) error {
			return runTask(ctx, func(t *background.Task) error { return ofProxy.Once(t, [][]string{urls})[0].Err })
		},
		"a peer's cluster": func(ctx context.Context) error {
			return n.askOnce(ctx, [][]string{urls})[0].Err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var failures error
			for range 1 + expbackoff.MaxDoublings {
				err := ask(t.Context())
				if err != nil && strings.Contains(err.Error(), answer) {
					return
				}
				failures = errors.Join(failures, err)
			}
			t.Errorf("no attempt has reached the peer:\n%v", failures)
		})
	}
}
