package peernet

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// answering is a Resolver that has no names for addresses.
type answering func() ([]netip.Addr, error)

func (a answering) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) { return a() }

func (answering) LookupAddr(context.Context, string) ([]string, error) {
	return nil, errors.ErrUnsupported
}

func TestSlowLookupServesTheNextCaller(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var delay, last atomic.Int64
		r := &PatientResolver{next: answering(func() ([]netip.Addr, error) {
			<-time.After(time.Duration(delay.Load()))
			if last.Load() == 0 {
				return nil, &net.DNSError{IsNotFound: true}
			}
			return []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, byte(last.Load())})}, nil
		})}
		const slow = 5 * time.Second
		for _, step := range []struct {
			what         string
			delay, pause time.Duration
			record, want byte
		}{
			{"the first lookup", slow, slow, 1, 0},
			{"a slow lookup after it", slow, slow, 2, 1},
			{"the next one", slow, slow, 2, 2},
			{"a quick lookup", 0, 0, 3, 3},
			{"a name that is gone", 0, 0, 0, 0},
			{"a slow lookup after that", slow, 2 * lookupLimit, 4, 0},
			{"a slow lookup after a long pause", slow, slow, 4, 0},
		} {
			delay.Store(int64(step.delay))
			last.Store(int64(step.record))
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			addrs, err := r.LookupNetIP(ctx, "ip", "peer.test")
			cancel()
			if (err != nil) != (step.want == 0) || err == nil && addrs[0].As4()[3] != step.want {
				t.Errorf("%s: %v, %v", step.what, addrs, err)
			}
			<-time.After(step.pause)
		}
	})
}

func TestEveryAddressOfANameIsDialled(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	// The listener's port is closed on the other address of the loopback interface.
	_, port, _ := net.SplitHostPort(l.Addr().String())
	r := &PatientResolver{next: answering(func() ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("127.0.0.2"), netip.MustParseAddr("::ffff:127.0.0.1")}, nil
	})}
	conn, err := r.Dial(t.Context(), "tcp", "peer.test:"+port)
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.Close()
}
