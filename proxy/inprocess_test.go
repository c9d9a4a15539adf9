package proxy

import (
	"net"
	"testing"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

func TestOnlyTheServerItselfMayPassOnACertificateName(t *testing.T) {
	claim := metadata.NewIncomingContext(t.Context(), metadata.Pairs(certNameHeader, "root"))
	for _, network := range []string{internalNetwork, gatewayNetwork, "embedded", "tcp", "unix"} {
		name, believed := commonName(peer.NewContext(claim, &peer.Peer{Addr: &net.UnixAddr{Net: network}}))
		if believed != (network == internalNetwork) {
			t.Errorf("over %s: %q, %v", network, name, believed)
		}
	}
}
