package remote

import (
	"errors"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
)

// letters has a row for each of its letters. A '!' stands for the loss of its node.
type letters struct {
	mvcc.PinnedVersions
	keys string
}

func (l letters) Each(visit func(key, row []byte) error) error {
	for _, key := range []byte(l.keys) {
		if key == '!' {
			return ErrSourceLost
		}
		if err := visit([]byte{key}, nil); err != nil {
			return err
		}
	}
	return nil
}

func TestThePinsOfSeveralNodesAreVisitedInKeyOrder(t *testing.T) {
	for nodes, want := range map[string]string{"cd,ag,,bef": "abcdefg", "a,b": "ab", "ad,b!c": "ab!", "a!d,bc": "a!", "ac,b,!": "!"} {
		var all pins
		for keys := range strings.SplitSeq(nodes, ",") {
			all = append(all, letters{keys: keys})
		}
		got := ""
		err := all.Each(func(key, _ []byte) error {
			got += string(key)
			return nil
		})
		if errors.Is(err, ErrSourceLost) {
			got += "!"
		}
		if got != want {
			t.Errorf("%s: visited %q, want %q: %v", nodes, got, want, err)
		}
	}
}
