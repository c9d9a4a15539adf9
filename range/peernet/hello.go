package peernet

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
)

// magic begins a hello and its reply. Its last byte is the protocol's version. Its first byte
// differs from that of the HTTP/2 preface, with which nodes without this protocol begin.
var magic = [8]byte{'h', 'a', 'w', 's', 'e', 'r', 0, 1}

// purpose says what a connection is for.
type purpose uint8

const (
	purposeProbe  purpose = iota + 1 // probes follow
	purposeOpen                      // the first carrier of a session
	purposeResume                    // a session's next carrier
	purposeRelay                     // the receiver shall connect this stream to node To
	purposeTunnel                    // a relay brings a stream, which begins with a hello of its own
	_                                // no longer in use
	purposeRecall                    // the receiver shall move a session that it has dialled
	// purposeProxyProbe is purposeProbe from a standalone proxy. A node that looks for its cluster
	// must not take that for a member's.
	purposeProxyProbe
)

// hello is the first message on a connection, in big-endian order.
type hello struct {
	Magic             [8]byte
	Purpose           purpose
	Secure            bool // purposeRelay: use an https URL of the target
	Cluster, From, To uint64
	Session           sessionID
	Carrier           uint64 // purposeResume: grows with each attempt; purposeRecall: that of the stalled carrier
}

// verdict is the receiver's decision about a hello.
type verdict uint8

const (
	accepted verdict = iota
	refusedStranger
	refusedSession
	refusedTarget
	refusedPurpose
	refusedWrongNode // the receiver's Identity follows
)

func (v verdict) Error() string {
	switch v {
	case refusedStranger:
		return "the process at this address is another node, or does not know this node as a member"
	case refusedSession:
		return "the peer has closed the connection or restarted"
	case refusedTarget:
		return "the relay cannot reach the peer"
	}
	return fmt.Sprintf("the peer refused the connection (code %d)", uint8(v))
}

// errNoProtocol means that the other end serves gRPC only, as older releases do.
var errNoProtocol = errors.New("the peer does not support relaying")

// greet sends a hello and waits for the reply. It closes conn on failure.
func (n *Network) greet(ctx context.Context, conn net.Conn, h hello) error {
	h.Magic, h.Cluster, h.From = magic, n.cfg.ClusterID, n.cfg.NodeID
	return during(ctx, conn, func() error {
		if err := binary.Write(conn, binary.BigEndian, h); err != nil {
			return err
		}
		// A gRPC server sends a frame of at least this length, and then resets the connection.
		var answer [len(magic) + 1]byte
		switch _, err := io.ReadFull(conn, answer[:]); {
		case errors.Is(err, syscall.ECONNRESET), err == nil && [len(magic)]byte(answer[:]) != magic:
			return errNoProtocol
		case err != nil:
			return err
		}
		switch v := verdict(answer[len(magic)]); v {
		case accepted:
			return nil
		case refusedWrongNode:
			return readWrongNode(conn, h)
		default:
			return v
		}
	})
}

// reply answers a hello. It returns nil only if the connection was accepted and is usable.
func reply(conn net.Conn, v verdict) error {
	if _, err := conn.Write(append(magic[:], byte(v))); err != nil || v == accepted {
		return err
	}
	return v
}
