package peernet

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

const (
	// lookupPatience is how long a caller waits for DNS if there is an earlier answer.
	lookupPatience = 300 * time.Millisecond
	// lookupLimit bounds a lookup, and how long its answer may stand in for a later one.
	lookupLimit = time.Minute
	// addressHeadStart is the pause before a name's next address is dialled.
	addressHeadStart = 300 * time.Millisecond
)

// DNS is the system's resolver, for the names of peers.
var DNS = &PatientResolver{next: net.DefaultResolver}

// PatientResolver makes slow DNS usable by callers with short timeouts: a silent nameserver costs
// each lookup five seconds. A lookup continues after its caller has left, and its answer is given
// to later callers whose own lookup is slow. With DNS that works, every answer is fresh.
type PatientResolver struct {
	next      Resolver
	addresses lookups[netip.Addr]
	names     lookups[string]
}

// LookupNetIP implements Resolver.
func (r *PatientResolver) LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error) {
	return r.addresses.get(ctx, network+" "+host, func(ctx context.Context) ([]netip.Addr, error) { return r.next.LookupNetIP(ctx, network, host) })
}

// LookupAddr implements Resolver.
func (r *PatientResolver) LookupAddr(ctx context.Context, address string) ([]string, error) {
	return r.names.get(ctx, address, func(ctx context.Context) ([]string, error) { return r.next.LookupAddr(ctx, address) })
}

// Prefetch returns when the hosts of some peer URLs have been looked up, for a caller that is about
// to dial them and does not try for long.
func (r *PatientResolver) Prefetch(ctx context.Context, urls []string) {
	var wg sync.WaitGroup
	for _, text := range urls {
		if e, err := parseEndpoint(text); err == nil && e.network == "tcp" {
			host, _, _ := net.SplitHostPort(e.address)              // checked by parseEndpoint
			wg.Go(func() { _, _ = r.LookupNetIP(ctx, "ip", host) }) // the dial reports a failure
		}
	}
	wg.Wait()
}

// Dial is net.Dialer's DialContext with this resolver.
func (r *PatientResolver) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	var dialer net.Dialer
	host, port, err := net.SplitHostPort(address)
	if _, notLiteral := netip.ParseAddr(host); network != "tcp" || err != nil || host == "" || notLiteral == nil {
		return dialer.DialContext(ctx, network, address)
	}
	addrs, err := r.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	conn, _, failures := race(ctx, len(addrs), addressHeadStart, background.Forever, func(ctx context.Context, i int) (net.Conn, error) {
		return dialer.DialContext(ctx, network, net.JoinHostPort(addrs[i].Unmap().String(), port))
	})
	return conn, errors.Join(failures...)
}

// lookups has the newest lookup of each name. The zero value is ready for use.
type lookups[T any] struct {
	mu     sync.Mutex
	newest map[string]*lookup[T]
}

// lookup is one question to DNS. earlier is the answer to the one before, if that was recent. The other
// fields are set before done is closed.
type lookup[T any] struct {
	earlier []T
	done    chan struct{}
	answer  []T
	err     error
	ended   time.Time
}

// get starts a lookup unless one is in flight, and waits for it. The result is immutable.
func (s *lookups[T]) get(ctx context.Context, name string, ask func(context.Context) ([]T, error)) ([]T, error) {
	l := s.start(name, ask)
	var impatient <-chan time.Time
	if len(l.earlier) > 0 {
		impatient = time.After(lookupPatience)
	}
	select {
	case <-l.done:
		return l.answer, l.err
	case <-impatient:
		return l.earlier, nil
	case <-ctx.Done():
		return nil, &net.DNSError{UnwrapErr: ctx.Err(), Err: "no answer from DNS yet", Name: name, IsTimeout: true}
	}
}

func (s *lookups[T]) start(name string, ask func(context.Context) ([]T, error)) *lookup[T] {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.newest, func(_ string, l *lookup[T]) bool { return !l.ended.IsZero() && time.Since(l.ended) > lookupLimit })
	l := &lookup[T]{done: make(chan struct{})}
	switch last := s.newest[name]; {
	case last != nil && last.ended.IsZero():
		return last
	case last != nil:
		l.earlier = last.answer
	case s.newest == nil:
		s.newest = map[string]*lookup[T]{}
	}
	s.newest[name] = l
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), lookupLimit)
		defer cancel()
		answer, err := ask(ctx)
		s.mu.Lock()
		defer s.mu.Unlock()
		l.answer, l.err, l.ended = answer, err, time.Now()
		close(l.done)
	}()
	return l
}
