package certificates

import (
	"crypto/tls"
	"testing"
	"time"
)

// SlowServer returns the settings of a server that needs so long for each handshake, like one that is short of CPU.
func (a *Authority) SlowServer(tb testing.TB, handshake time.Duration) *tls.Config {
	pair := a.Issue(tb, "slow", nil)
	loaded, err := tls.LoadX509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		tb.Fatal(err)
	}
	return &tls.Config{NextProtos: []string{"h2"}, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		<-time.After(handshake)
		return &loaded, nil
	}}
}
