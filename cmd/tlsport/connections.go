package tlsport

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/range/peernet"
)

// retireGrace is how long a connection lasts after its authority has left the trusted file. Its client may have
// a new certificate already, and should lose no call.
const retireGrace = 5 * time.Second

// Server returns the server's side of a TLS connection, before its handshake.
func (p *Port) Server(raw net.Conn) *tls.Conn { return p.accept(raw, false) }

// PeerServer is Server for the peer port, where a certificate must also name the caller's address unless the settings waive that.
func (p *Port) PeerServer(raw net.Conn) *tls.Conn { return p.accept(raw, !p.info.SkipClientSANVerify) }

// accept is Server. With byAddress, a certificate must also pass peernet.CheckCaller.
func (p *Port) accept(raw net.Conn, byAddress bool) *tls.Conn {
	c := p.connections.wrap(raw)
	return tls.Server(c, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		set := p.reload()
		config := p.config(c)
		if set[servingFile] != nil {
			config.Certificates = []tls.Certificate{*set[servingFile].pair}
		}
		if p.name == "client" {
			config.NextProtos = []string{"h2", "http/1.1"} // A reverse proxy offers both, and needs h2 for gRPC.
		}
		if VerifiesCallers(p.info) {
			config.ClientAuth = tls.RequireAndVerifyClientCert
		}
		if set[trustedFile] != nil {
			config.ClientCAs = set[trustedFile].pool
		}
		if !byAddress {
			return config, nil
		}
		caller, ok := raw.RemoteAddr().(*net.TCPAddr)
		if !ok {
			return nil, fmt.Errorf("the caller %q has no IP address", raw.RemoteAddr())
		}
		verify := config.VerifyConnection
		config.VerifyConnection = func(state tls.ConnectionState) error {
			if err := verify(state); err != nil || len(state.PeerCertificates) == 0 {
				return err
			}
			return peernet.CheckCaller(hello.Context(), peernet.DNS, state.PeerCertificates[0], caller.IP)
		}
		return config, nil
	}})
}

// Client returns the client's side of a TLS connection to a host, before its handshake.
func (p *Port) Client(raw net.Conn, host string) *tls.Conn {
	c := p.connections.wrap(raw)
	set := p.reload()
	config := p.config(c)
	config.ServerName, config.InsecureSkipVerify = cmp.Or(p.info.ServerName, host), p.info.InsecureSkipVerify
	if own := cmp.Or(set[callingFile], set[servingFile]); own != nil {
		// It is also shown to a server that asks for another authority, whose log then names the cause.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own.pair, nil }
	}
	if set[trustedFile] != nil {
		config.RootCAs = set[trustedFile].pool
	}
	return tls.Client(c, config)
}

// config returns the settings that both sides have. No session is resumed: it would keep a replaced certificate in use.
func (p *Port) config(c *securedConn) *tls.Config {
	return &tls.Config{
		MinVersion: cmp.Or(p.info.MinVersion, tls.VersionTLS12), MaxVersion: p.info.MaxVersion, CipherSuites: p.info.CipherSuites,
		NextProtos: []string{"h2"}, SessionTicketsDisabled: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			if len(state.PeerCertificates) == 0 {
				return nil
			}
			if LimitsNames(p.info) && (len(state.VerifiedChains) == 0 || !p.allowsName(state.PeerCertificates[0])) {
				return errors.New("client certificate authentication failed")
			}
			return p.connections.admit(c, &tls.ConnectionState{PeerCertificates: state.PeerCertificates, VerifiedChains: state.VerifiedChains})
		},
	}
}

// VerifiesCallers reports whether a TLS port demands certificates. As in etcd, a CA file implies that.
func VerifiesCallers(info transport.TLSInfo) bool {
	return info.ClientCertAuth || info.TrustedCAFile != ""
}

// LimitsNames reports whether a TLS port accepts only certificates with certain names.
func LimitsNames(info transport.TLSInfo) bool {
	return len(info.AllowedCNs)+len(info.AllowedHostnames) > 0
}

func (p *Port) allowsName(leaf *x509.Certificate) bool {
	return slices.Contains(p.info.AllowedCNs, leaf.Subject.CommonName) ||
		slices.ContainsFunc(p.info.AllowedHostnames, func(host string) bool { return leaf.VerifyHostname(host) == nil })
}

// securedConnections are the open connections of a port whose other end has shown a certificate.
type securedConnections struct {
	mu   sync.Mutex
	set  tlsSet
	open map[*securedConn]*tls.ConnectionState
}

// securedConn is the connection beneath TLS.
type securedConn struct {
	net.Conn
	all *securedConnections
	// closed is guarded by all.mu.
	closed bool
	// trusted ends when the authority of the other end leaves the trusted file.
	trusted context.Context
	retire  context.CancelFunc
}

func (s *securedConnections) wrap(raw net.Conn) *securedConn {
	c := &securedConn{Conn: raw, all: s}
	c.trusted, c.retire = context.WithCancel(context.Background())
	return c
}

func (c *securedConn) Close() error {
	c.all.mu.Lock()
	c.closed = true
	delete(c.all.open, c)
	c.all.mu.Unlock()
	return c.Conn.Close()
}

// admit judges a handshake by the files in use, which may be newer than its settings.
func (s *securedConnections) admit(c *securedConn, state *tls.ConnectionState) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.set.judge(state)
	if err == nil && !c.closed {
		if s.open == nil {
			s.open = map[*securedConn]*tls.ConnectionState{}
		}
		s.open[c] = state
	}
	return err
}

// byAuthority names up to five of those who are connected, for each CA that has verified a connection.
func (s *securedConnections) byAuthority() (all []*adminpb.TLSConnected) {
	s.mu.Lock()
	defer s.mu.Unlock()
	of := map[string]*adminpb.TLSConnected{}
	for _, state := range s.open {
		for _, chain := range state.VerifiedChains {
			ca := chain[len(chain)-1].Raw
			c := of[string(ca)]
			if c == nil {
				c = &adminpb.TLSConnected{Ca: adminpb.Fingerprint(ca)}
				of[string(ca)], all = c, append(all, c)
			}
			if subject := validText(chain[0].Subject.String()); len(c.Subjects) < 5 && !slices.Contains(c.Subjects, subject) {
				c.Subjects = append(c.Subjects, subject)
			}
		}
	}
	return all
}

// judgeBy ends the connections that a set of files refuses: a revoked one at once, and an untrusted one after retireGrace.
func (s *securedConnections) judgeBy(set tlsSet, log *zap.Logger) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.set = set
	ended := map[[2]string]int{}
	for c, state := range s.open {
		err := set.judge(state)
		if err == nil {
			continue
		}
		ended[[2]string{state.PeerCertificates[0].Subject.String(), err.Error()}]++
		if errors.Is(err, errUntrusted) {
			c.retire()
			time.AfterFunc(retireGrace, func() { _ = c.Close() })
		} else {
			go c.Close()
		}
	}
	for who, count := range ended {
		log.Warn("ending connections", zap.String("subject", who[0]), zap.String("reason", who[1]), zap.Int("connections", count))
	}
}
