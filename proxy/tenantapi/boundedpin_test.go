package tenantapi

import (
	"bytes"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// numberedRows has rows of a quarter of pinRate each, whose keys count them.
type numberedRows struct {
	count  int
	closed chan struct{}
}

func (r numberedRows) DiskBytes() int64 { return 0 }

func (r numberedRows) Each(visit func(key, row []byte) error) (err error) {
	row := make([]byte, pinRate/4)
	for i := 0; i < r.count && err == nil; i++ {
		row[0] = byte(i)
		err = visit([]byte(strconv.Itoa(i)), row)
	}
	return err
}

func (r numberedRows) Close() error {
	close(r.closed)
	return nil
}

func TestATenantKeepsItsPinOnlyWhileItReadsFastEnough(t *testing.T) {
	for perRow, want := range map[time.Duration]error{time.Second / 5: nil, time.Second / 2: errSlowReader} {
		bubble.Test(t, func(t *testing.T) {
			rows, read := numberedRows{400, make(chan struct{})}, 0
			pin := newBoundedPin(t.Context(), rows, func() {})
			defer pin.Close()
			err := pin.Each(func(key, row []byte) error {
				if !bytes.Equal(key, []byte(strconv.Itoa(read))) || len(row) != pinRate/4 || row[0] != byte(read) {
					t.Fatalf("row %d has the key %q and %d bytes", read, key, len(row))
				}
				read++
				<-time.After(perRow)
				return nil
			})
			if !errors.Is(err, want) || (read == rows.count) != (want == nil) {
				t.Errorf("at %v a row, %d were read: %v", perRow, read, err)
			}
		})
	}
}

func TestAPinThatIsNeverReadIsReleased(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		rows, ended := numberedRows{1, make(chan struct{})}, false
		pin := newBoundedPin(t.Context(), rows, func() { ended = true })
		<-rows.closed
		if err := pin.Each(func(_, _ []byte) error { return nil }); !errors.Is(err, errSlowReader) {
			t.Errorf("a late reader gets %v", err)
		}
		if err := pin.Close(); err != nil || !ended {
			t.Errorf("the turn has not ended: %v", err)
		}
	})
}
