package harness

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"regexp"
	"strconv"
	"strings"

	"github.com/hawser-kv/hawser/tests/support/processes"
)

// Volume is TCP data, sent plus received.
type Volume struct{ Packets, Bytes float64 }

// socket names one end of a connection.
type socket struct {
	pid           int
	local, remote string
}

// Sockets has what each socket has carried since it was opened.
type Sockets map[socket]Volume

// ReadSockets returns the kernel's counters of the connections to the members' peer ports.
func ReadSockets(ctx context.Context, members []*processes.Member) (Sockets, error) {
	var filter []string
	for _, m := range members {
		_, port, err := net.SplitHostPort(m.Peer)
		if err != nil {
			return nil, err
		}
		filter = append(filter, "sport = :"+port, "dport = :"+port)
	}
	out, err := exec.CommandContext(ctx, "ss", "-tinpHO", "state", "established", "( "+strings.Join(filter, " or ")+" )").Output()
	if err != nil {
		return nil, fmt.Errorf("ss, of iproute2: %w", err)
	}
	return parseCounters(string(out)), nil
}

var (
	socketPattern  = regexp.MustCompile(`(\S+:\d+)\s+(\S+:\d+)\s+users:\(\(.*?pid=(\d+)`)
	counterPattern = regexp.MustCompile(`\b(data_segs_out|data_segs_in|bytes_sent|bytes_received):(\d+)`)
)

// parseCounters parses the output of ss, which has a line for each socket and omits counters that are 0.
func parseCounters(text string) Sockets {
	all := Sockets{}
	for line := range strings.Lines(text) {
		ends := socketPattern.FindStringSubmatch(line)
		if ends == nil {
			continue // its process has closed it
		}
		var v Volume
		for _, counter := range counterPattern.FindAllStringSubmatch(line, -1) {
			n, _ := strconv.ParseFloat(counter[2], 64) // the pattern admits only digits
			if strings.HasPrefix(counter[1], "bytes") {
				v.Bytes += n
			} else {
				v.Packets += n
			}
		}
		pid, _ := strconv.Atoi(ends[3])
		all[socket{pid, ends[1], ends[2]}] = v
	}
	return all
}

// Since returns what each process has exchanged since an earlier reading, on the sockets that are still open.
func (c Sockets) Since(before Sockets) map[int]Volume {
	byPid := map[int]Volume{}
	for s, v := range c {
		sum, was := byPid[s.pid], before[s]
		byPid[s.pid] = Volume{sum.Packets + v.Packets - was.Packets, sum.Bytes + v.Bytes - was.Bytes}
	}
	return byPid
}
