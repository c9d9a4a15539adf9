package peernet

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
)

// Identity names a member of a cluster.
type Identity struct{ Cluster, Node uint64 }

func (i Identity) String() string { return fmt.Sprintf("node %x of cluster %x", i.Node, i.Cluster) }

// WrongNodeError says that an address led to another node than the intended one. That happens
// when addresses are reused before their DNS names are updated.
type WrongNodeError struct{ Want, Got Identity }

func (e WrongNodeError) Error() string {
	return fmt.Sprintf("%s answers at the address of %s", e.Got, e.Want)
}

// checkTarget refuses a hello that is meant for another node, and tells the dialler who answered.
func (n *Network) checkTarget(conn net.Conn, h hello) error {
	wrong := WrongNodeError{Want: Identity{h.Cluster, h.To}, Got: Identity{n.cfg.ClusterID, n.cfg.NodeID}}
	if wrong.Want == wrong.Got {
		return nil
	}
	n.cfg.Misdirected(conn.RemoteAddr(), wrong)
	return errors.Join(reply(conn, refusedWrongNode), binary.Write(conn, binary.BigEndian, wrong.Got))
}

// readWrongNode reads the rest of checkTarget's refusal.
func readWrongNode(conn net.Conn, h hello) error {
	wrong := WrongNodeError{Want: Identity{h.Cluster, h.To}}
	if err := binary.Read(conn, binary.BigEndian, &wrong.Got); err != nil {
		return err
	}
	return wrong
}
