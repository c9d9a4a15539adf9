// Package tlsport is the TLS of a server's client port and peer port: the files in use, their reload, the handshakes,
// and the end of connections whose certificate is revoked or no longer trusted.
//
// It never replaces files that work by files that do not, and never forgets a revocation. It knows neither the cluster nor its users.
package tlsport

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// ReloadInterval bounds how long open connections outlast a change of the files.
	ReloadInterval = 2 * time.Second
	// A changed file is read when it has stayed the same for settleTime, or after maxSettles of them. A bundle
	// that is half written can be valid.
	settleTime, maxSettles = 50 * time.Millisecond, 10
)

// Port is the TLS of the client port or the peer port, for incoming and outgoing connections. It looks for
// changed files at each handshake and report, and keeps the last good ones. The zero value has no files.
type Port struct {
	// The first three are set by Open, before the first connection.
	name string
	info transport.TLSInfo
	log  *zap.Logger

	connections securedConnections

	mu    sync.Mutex
	files []*tlsFile
	inUse tlsSet
	// memory is nil until Open. remembered is the last set whose lists it has taken in.
	memory     *memory
	remembered tlsSet
	// heldByMembers are the certificates that a proxy has learnt to be on hold. sent is what a member tells its proxies,
	// and is made on demand.
	heldByMembers []storedAuthority
	sent          *placementpb.Revocations
	// role says what the other members ask of the certificates.
	role PeerRole
	// current ends when inUse changes. It is made on demand.
	current context.Context
	replace context.CancelFunc
}

// FlagPrefix returns that of the flags of a port, "client" or "peer".
func FlagPrefix(port string) string {
	if port == "peer" {
		return "peer-"
	}
	return ""
}

// Open reads the files of a port, and the revocations in its store. A file that is expired or untrusted is only logged, as in etcd.
func (p *Port) Open(name string, info transport.TLSInfo, role PeerRole, store Store, log *zap.Logger) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	prefix := FlagPrefix(name)
	var files []*tlsFile
	var set tlsSet
	for _, f := range []*tlsFile{
		{purpose: servingFile, flag: prefix + "cert-file", paths: []string{info.CertFile, info.KeyFile}},
		{purpose: callingFile, flag: prefix + "client-cert-file", paths: []string{info.ClientCertFile, info.ClientKeyFile}},
		{purpose: trustedFile, flag: prefix + "trusted-ca-file", paths: []string{info.TrustedCAFile}},
		{purpose: revokedFile, flag: name + "-crl-file", paths: []string{info.CRLFile}},
	} {
		if cmp.Or(f.paths...) == "" {
			continue
		} else if slices.Contains(f.paths, "") {
			return fmt.Errorf("give --%[1]scert-file and --%[1]skey-file together", f.flag[:len(f.flag)-len("cert-file")])
		}
		// The first reload reads it again: a file this young may change without a new time.
		if f.read(); f.err != nil {
			return fmt.Errorf("--%s: %w", f.flag, f.err)
		}
		files, set[f.purpose] = append(files, f), f.newest
	}
	p.memory, err = loadMemory(store)
	if err != nil {
		return err
	}
	set[revokedEver] = p.remember(set)
	p.name, p.info, p.log, p.role, p.files, p.remembered = name, info, log, role, files, set
	p.use(set)
	faults := set.faults(time.Now(), role)
	for _, f := range files {
		if err := faults[f.purpose]; err != nil {
			log.Error("a TLS file fails connections; replace it", zap.String("file", f.paths[0]), zap.Error(err))
		}
	}
	return nil
}

// IsOpen reports whether Open has succeeded.
func (p *Port) IsOpen() bool { return p.name != "" }

// HasCertificate reports whether the port has a certificate to show.
func (p *Port) HasCertificate() bool { return !p.info.Empty() }

// ReachedAt makes the checks of a member's peer certificate include its URLs.
func (p *Port) ReachedAt(urls func() []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.role.URLs = urls
}

// Current returns a context that ends when the port begins to use other files.
func (p *Port) Current() context.Context {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.current == nil {
		p.current, p.replace = context.WithCancel(context.Background())
	}
	return p.current
}

// Reload takes in the files that have changed, and ends the connections that they refuse. It retries a failed
// write of the revocations.
func (p *Port) Reload() {
	p.reload()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.memory.save()
}

// reload takes in the files that have changed, and returns the set to use.
func (p *Port) reload() tlsSet {
	p.mu.Lock()
	defer p.mu.Unlock()
	changed := map[*tlsFile]bool{}
	for range maxSettles {
		settled := true
		for _, f := range p.files {
			if f.look() {
				changed[f], settled = true, false
			}
		}
		if settled {
			break
		}
		time.Sleep(settleTime)
	}
	var newest tlsSet
	for _, f := range p.files {
		if changed[f] || f.mayRecover() {
			f.read()
		}
		newest[f.purpose] = f.newest
	}
	newest[revokedEver] = p.inUse[revokedEver]
	if newest[revokedFile] != p.remembered[revokedFile] || newest[trustedFile] != p.remembered[trustedFile] {
		newest[revokedEver] = p.remember(newest)
		p.remembered = newest
	}
	chosen, why := p.inUse.next(newest, time.Now(), p.role)
	for _, f := range p.files {
		rejected := f.err
		if rejected == nil && chosen[f.purpose] != f.newest {
			rejected = cmp.Or(why[f.purpose], cmp.Or(why[:]...))
		}
		if rejected != nil && (f.rejected == nil || changed[f]) {
			p.log.Warn("rejected a changed TLS file; the previous one stays in use", zap.String("flag", f.flag), zap.Error(rejected))
		} else if chosen[f.purpose] != p.inUse[f.purpose] {
			p.log.Info("reloaded a TLS file", zap.String("flag", f.flag), zap.Strings("sha256", chosen[f.purpose].fingerprints))
		}
		f.rejected = rejected
	}
	if chosen != p.inUse {
		p.use(chosen)
	}
	return chosen
}

// use makes a set the one in use, and ends the connections that it refuses. The caller holds p.mu.
func (p *Port) use(set tlsSet) {
	p.inUse, p.sent = set, nil
	p.connections.judgeBy(set, p.log)
	if p.current != nil {
		p.replace()
		p.current = nil
	}
}

// Report reloads the files, and describes them.
func (p *Port) Report(now time.Time) (report []*adminpb.TLSFile) {
	p.reload()
	p.mu.Lock()
	defer p.mu.Unlock()
	text := func(err error) string {
		if err == nil {
			return ""
		}
		return validText(err.Error())
	}
	faults := p.inUse.faults(now, p.role)
	for _, f := range p.files {
		r := &adminpb.TLSFile{
			Flag: f.flag, Path: validText(f.paths[0]), Fingerprints: p.inUse[f.purpose].fingerprints, Rejected: text(f.rejected), Fault: text(faults[f.purpose]),
		}
		if f.purpose == revokedFile {
			r.Outdated = validText(p.inUse.outdated(now))
		} else {
			r.ExpiresUnixMs = p.inUse.expiry(f.purpose).UnixMilli()
		}
		if f.purpose == revokedFile && p.memory.failure != nil {
			r.Unsaved = text(p.memory.failure)
		}
		if f.purpose == trustedFile {
			r.Revocations = p.inUse.describeRevocations(now)
		}
		if f.purpose == trustedFile && len(r.Fingerprints) > 1 {
			r.Connected = p.connections.byAuthority()
		}
		report = append(report, r)
	}
	return report
}

// validText replaces what is no UTF-8, which no message could carry.
func validText(s string) string { return strings.ToValidUTF8(s, string(utf8.RuneError)) }
