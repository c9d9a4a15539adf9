package origin

import (
	"net"
	"testing"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

func TestOnlyTheServerItselfMayPassOnACertificateName(t *testing.T) {
	claim := metadata.NewIncomingContext(t.Context(), metadata.Pairs(certNameHeader, "root"))
	for _, network := range []string{Internal, Gateway, "embedded", "tcp", "unix"} {
		name, believed := CommonName(peer.NewContext(claim, &peer.Peer{Addr: &net.UnixAddr{Net: network}}))
		if believed != (network == Internal) {
			t.Errorf("over %s: %q, %v", network, name, believed)
		}
	}
}
