package peernet

import (
	"context"
	"net"
	"time"

	"github.com/hawser-kv/hawser/internal/expbackoff"
)

// Caller makes requests to whichever node answers at some peer URLs. Each has a plain connection of its
// own, which every release accepts, and which is neither probed nor relayed. It is safe for concurrent use.
type Caller struct {
	Config Config
	// Retries is how often a request is repeated at once while TLS connections time out, and so earn a longer timeout.
	Retries int

	slow expbackoff.PatienceTable
}

// Call connects, and runs a request on the connection. Both have so many timeouts of a dial, or more if TLS
// handshakes with the URLs have been slow.
func (c *Caller) Call(ctx context.Context, urls []string, dials int, request func(context.Context, net.Conn) error) error {
	endpoints, err := parseEndpoints(urls)
	if err != nil {
		return err
	}
	n := newDialler(c.Config)
	for retries := c.Retries; ; retries-- {
		limited, backOff, end := c.slow.Limit(ctx, urls, time.Duration(dials)*n.DialTimeout())
		before := backOff.Doublings()
		dialling, dialled := backOff.Limit(limited, n.DialTimeout())
		conn, _, err := n.dialAny(dialling, endpoints, backOff)
		if dialled(); err == nil {
			err = request(limited, conn)
			_ = conn.Close() // the request may have closed it
		}
		if end(); err == nil || retries == 0 || ctx.Err() != nil || backOff.Doublings() <= before {
			return err
		}
	}
}
