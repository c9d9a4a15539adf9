package harness

import (
	"maps"
	"testing"
)

func TestCountersAreSummedByProcess(t *testing.T) {
	before := parseCounters(`0 0 127.0.0.1:2380 127.0.0.1:40000 users:(("hawser",pid=7,fd=9)) cubic bytes_sent:100 bytes_acked:100 segs_out:9 data_segs_out:2
0 0 127.0.0.1:2380 127.0.0.1:40001 users:(("hawser",pid=7,fd=10)) cubic bytes_sent:5000 data_segs_out:50
`)
	after := parseCounters(`0 0 127.0.0.1:2380 127.0.0.1:40000 users:(("hawser",pid=7,fd=9)) cubic bytes_sent:150 bytes_received:20 segs_out:30 data_segs_out:3 data_segs_in:1
0 0 127.0.0.1:40002 127.0.0.1:2381 users:(("hawser",pid=7,fd=11)) cubic bytes_sent:5 data_segs_out:1
0 0 127.0.0.1:2381 127.0.0.1:40002 users:(("hawser",pid=8,fd=11)) cubic bytes_received:5 data_segs_in:1
0 0 127.0.0.1:2381 127.0.0.1:40003 cubic bytes_received:900 data_segs_in:9
`)
	if got, want := after.Since(before), (map[int]Volume{7: {3, 75}, 8: {1, 5}}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
