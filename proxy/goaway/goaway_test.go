package goaway

import (
	"bytes"
	"errors"
	"io"
	"math"
	"slices"
	"testing"

	"golang.org/x/net/http2"
)

func TestAnAnnouncementAtAnyByteKeepsTheProtocol(t *testing.T) {
	var served bytes.Buffer
	f := http2.NewFramer(&served, nil)
	err := errors.Join(
		f.WriteSettings(),
		f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte("first")}),
		f.WriteContinuation(1, true, []byte("second")),
		f.WriteData(1, true, make([]byte, 300)))
	ownGoAway := served.Len()
	if err := errors.Join(err, f.WriteGoAway(1, http2.ErrCodeNo, nil)); err != nil {
		t.Fatal(err)
	}
	for at := range served.Len() + 1 {
		var sent bytes.Buffer
		w := NewWriter(&sent)
		for b := range slices.Chunk(served.Bytes()[:at], 7) {
			_, _ = w.Write(b)
		}
		w.Announce()
		for b := range slices.Chunk(served.Bytes()[at:], 1) {
			_, _ = w.Write(b)
		}
		want := []uint32{math.MaxInt32, 1}
		if at > ownGoAway {
			want = want[1:]
		}
		if got := lastStreams(t, &sent); !slices.Equal(got, want) {
			t.Errorf("announced at byte %d: GOAWAYs for the streams %v, want %v", at, got, want)
		}
	}
}

// lastStreams returns what the GOAWAYs name. The framer rejects a frame within a block of headers.
func lastStreams(t *testing.T, sent io.Reader) (ids []uint32) {
	f := http2.NewFramer(nil, sent)
	for i := 0; ; i++ {
		frame, err := f.ReadFrame()
		if errors.Is(err, io.EOF) {
			return ids
		} else if err != nil || i == 0 && frame.Header().Type != http2.FrameSettings {
			t.Fatalf("frame %d: %v, %v", i, frame, err)
		}
		if goAway, ok := frame.(*http2.GoAwayFrame); ok {
			ids = append(ids, goAway.LastStreamID)
		}
	}
}
