package main

import (
	"strings"
	"testing"
)

func TestBadOptionsAreRefused(t *testing.T) {
	for _, bad := range []string{"-layouts 3", "-layouts 3x0", "-layouts 3x65", "-layouts 3x8,", "-rows puts", "-delay 0", "-span 0", "3x8"} {
		if _, err := parse(strings.Fields(bad)); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

func TestTables(t *testing.T) {
	o, err := parse(strings.Fields("-layouts 3x1,3x8,proxy-3x8 -rows put,txn-2,one-key,watch-live"))
	if err != nil {
		t.Fatal(err)
	}
	one, eight, proxy := o.layouts[0], o.layouts[1], o.layouts[2]
	put, txn, hot, live := o.rows[0], o.rows[1], o.rows[2], o.rows[3]
	var out strings.Builder
	results{
		{one.etcd(), put}: {value: 20}, {one, put}: {value: 23}, {eight, put}: {value: 24}, {proxy, put}: {value: 34},
		{one.etcd(), txn}: {value: 20}, {eight, txn}: {value: 25}, {proxy, txn}: {value: 52},
		{one.etcd(), hot}: {value: 1000}, {one, hot}: {value: 800}, {eight, hot}: {value: 600}, {proxy, hot}: {value: 600},
		{proxy, live}: {value: 100, plain: 2000},
	}.print(&out, o)
	const want = `
| Call | Target | etcd, 3 | 3x1 | 3x8 |
|---|---|---|---|---|
| put | at most 1.15x | 20.0 ms | 1.15x (23.0 ms) | **1.20x** (24.0 ms) |
| transaction over 2 ranges | at most 1.3x | 20.0 ms | - | 1.25x (25.0 ms) |
| puts to one key, 24 clients | at least 0.8x | 1000/s | 0.80x (800/s) | **0.60x** (600/s) |

| Call | Target | etcd, 3 | proxy-3x8 |
|---|---|---|---|
| put | 3 round trips | 20.0 ms | 3.4 (34.0 ms) |
| transaction over 2 ranges | 4 round trips | 20.0 ms | **5.2** (52.0 ms) |
| puts to one key, 24 clients | at least 0.5x | 1000/s | 0.60x (600/s) |
| ` + "`prev_kv`" + ` watch, live | at least 0.7x | - | **0.05x** (100/s of 2000/s) |
`
	if !strings.HasSuffix(out.String(), want) {
		t.Errorf("got\n%s\nwant\n%s", &out, want)
	}
}
