package kube

import (
	"bytes"
	"compress/flate"
	"encoding/json"
	"testing"

	"github.com/golang/snappy"
	"google.golang.org/protobuf/encoding/protowire"
)

// Kubernetes' KEP-6264 measured production pods with DEFLATE at level 1: a ratio of 2.75 at
// 14.6 KB, between 2.43 at 6.7 KB and 2.56 at 34 KB.
func TestPodsHaveRealSizesAndCompressLikeRealOnes(t *testing.T) {
	pods := templates(1, 200, newPod)
	var raw, snapped int
	var deflated bytes.Buffer
	w, _ := flate.NewWriter(nil, flate.BestSpeed) // the level is valid
	for i, pod := range pods {
		value := pod.render(nil, uint64(i), 0)
		if len(value) < minPodBytes || len(value) > maxPodBytes {
			t.Errorf("pod %d has %d bytes", i, len(value))
		}
		w.Reset(&deflated)
		_, _ = w.Write(value) // a buffer does not fail
		_ = w.Close()
		raw, snapped = raw+len(value), snapped+len(snappy.Encode(nil, value))
	}
	mean, ratio := raw/len(pods), float64(raw)/float64(deflated.Len())
	t.Logf("mean size %d, DEFLATE %.2fx, Snappy %.2fx", mean, ratio, float64(raw)/float64(snapped))
	if mean < meanPodBytes*97/100 || mean > meanPodBytes*103/100 {
		t.Errorf("the mean size is %d, want about %d", mean, meanPodBytes)
	}
	if ratio < 2.65 || ratio > 2.85 {
		t.Errorf("pods compress %.2fx, want about 2.75x", ratio)
	}
}

// fields returns the length-delimited fields of a message that have a number.
func fields(t *testing.T, message []byte, want protowire.Number) (all [][]byte) {
	t.Helper()
	for len(message) > 0 {
		n, _, size := protowire.ConsumeField(message)
		if size < 0 {
			t.Fatal(protowire.ParseError(size))
		}
		if n == want {
			value, _ := protowire.ConsumeBytes(message[protowire.SizeTag(n):])
			all = append(all, value)
		}
		message = message[size:]
	}
	return all
}

func TestObjectsAreSeededAndStayWellFormed(t *testing.T) {
	for name, build := range map[string]func(*builder) *template{"pod": newPod, "node": newNode, "lease": newNodeLease, "event": newEvent} {
		tpl := templates(1, 1, build)[0]
		value := tpl.render(nil, 7, 1)
		t.Logf("a %s has %d bytes", name, len(value))
		if !bytes.Equal(value, templates(1, 1, build)[0].render([]byte("stale"), 7, 1)) {
			t.Errorf("%s: the same seed gives another value", name)
		}
		for what, other := range map[string][]byte{
			"seed": templates(2, 1, build)[0].render(nil, 7, 1), "instance": tpl.render(nil, 8, 1), "version": tpl.render(nil, 7, 2),
		} {
			if bytes.Equal(value, other) {
				t.Errorf("%s: another %s gives the same value", name, what)
			}
		}
		meta := fields(t, fields(t, bytes.TrimPrefix(value, []byte("k8s\x00")), 2)[0], 1)[0]
		managers := fields(t, meta, 17)
		if len(managers) == 0 {
			t.Errorf("%s: no managed fields", name)
		}
		for _, manager := range managers {
			if set := fields(t, fields(t, manager, 7)[0], 1)[0]; !json.Valid(set) {
				t.Errorf("%s: the managed fields are not JSON: %s", name, set)
			}
		}
	}
}
