// Command delay forwards one address to another with the round-trip time in HAWSER_PEER_DELAY,
// until it is killed. It serves tests in other modules, which cannot import the package.
//
//	HAWSER_PEER_DELAY=2ms delay 127.0.0.1:12380 127.0.0.1:2380
package main

import (
	"context"
	"log"
	"net"
	"os"

	"github.com/hawser-kv/hawser/tests/support/delay"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: delay LISTEN-ADDRESS TARGET-ADDRESS")
	}
	roundTrip, err := delay.FromEnvironment()
	if err != nil {
		log.Fatal(err)
	}
	l, err := net.Listen("tcp", os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	delay.Forward(context.Background(), l, func() (net.Conn, error) { return net.Dial("tcp", os.Args[2]) }, roundTrip)
	log.Fatal("the listener failed")
}
