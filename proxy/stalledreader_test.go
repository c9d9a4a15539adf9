package proxy

import (
	"context"
	"net"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/peer"

	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestSlowReaderKeepsMoreThanItsShareOnlyWhileNobodyWaits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const patience = 8 * time.Second
		responses, tenant := router.NewResponsesWithReserve(32<<20), "slow"
		responses.Identify = func(context.Context) admission.Holder {
			return admission.Holder{Principal: tenant, Tenant: true, AmongTenants: true}
		}
		pipe, _ := net.Pipe()
		c := &connection{Addr: pipe.RemoteAddr()}
		c.open, c.closed = context.WithCancel(t.Context())
		c.conn = addressed{pipe, c}
		go func() {
			for {
				select {
				case <-time.After(time.Second / 3):
					c.written.Add(progressBytes)
				case <-c.open.Done():
					return
				}
			}
		}()
		large, err := responses.Hold(t.Context(), 30<<20)
		if err != nil {
			t.Fatal(err)
		}
		stalledReaders{responses, patience, zap.NewNop()}.watch(peer.NewContext(t.Context(), &peer.Peer{Addr: c}), large)
		select {
		case <-c.open.Done():
			t.Fatal("closed while nobody waits")
		case <-time.After(time.Minute):
		}
		tenant = "neighbour"
		waiting, cancel := context.WithTimeout(t.Context(), patience/2)
		defer cancel()
		if _, err := responses.Hold(waiting, 4<<20); err != nil {
			t.Errorf("the neighbour gets %v", err)
		}
	})
}
