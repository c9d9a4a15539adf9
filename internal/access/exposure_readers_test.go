package access

import (
	"fmt"
	"testing"
)

func TestReadersHaveTheirOldestGrant(t *testing.T) {
	readers := NewReaders([]Grant{
		{User: "v", Start: []byte("d"), Since: 1, Undated: true},
		{User: "u", Start: []byte("b"), End: []byte("f"), Since: 9},
		{User: "u", Start: []byte("c"), End: []byte("e"), Since: 2},
		{User: "skipped", Start: []byte("f1"), End: []byte("f2")},
	}, 7)
	for i, want := range []string{"", "u9", "u2", "u2v7", "u9v7", "v7", "v7"} {
		key, got := []byte{'a' + byte(i)}, ""
		for _, g := range readers.Of(key) {
			got += fmt.Sprint(g.User, g.Since)
		}
		if got != want {
			t.Errorf("%s has the readers %q, want %q", key, got, want)
		}
	}
}
