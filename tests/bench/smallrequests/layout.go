package main

import (
	"fmt"
	"strconv"
	"strings"
)

const (
	etcd     = "etcd"
	replicas = 3

	layoutOptions = "Append +fixed to turn the planner off, +grown to begin with three members and add the others after a third of the run, " +
		"+proxies to send the clients to three standalone proxies, or +N to split the keys into N ranges and rebalance them first"
)

// layout describes a cluster.
type layout struct {
	name, binary          string
	members, ranges       int
	fixed, grown, proxies bool
}

func parseLayouts(list string) (all []layout, _ error) {
	for name := range strings.SplitSeq(list, ",") {
		l, err := parseLayout(name)
		if err != nil {
			return nil, fmt.Errorf("-clusters: %w", err)
		}
		all = append(all, l)
	}
	return all, nil
}

func parseLayout(name string) (layout, error) {
	words := strings.Split(name, "+")
	binary, size, _ := strings.Cut(words[0], "-")
	members, err := strconv.Atoi(size)
	if err != nil || members < replicas {
		return layout{}, fmt.Errorf("%q is not BINARY-MEMBERS with at least %d members", words[0], replicas)
	}
	if binary == etcd && len(words) > 1 {
		return layout{}, fmt.Errorf("%q: etcd takes no options", name)
	}
	l := layout{name: name, binary: binary, members: members, ranges: 1}
	for _, word := range words[1:] {
		switch word {
		case "fixed":
			l.fixed = true
		case "grown":
			l.grown = true
		case "proxies":
			l.proxies = true
		default:
			if l.ranges, err = strconv.Atoi(word); err != nil || l.ranges < 1 {
				return layout{}, fmt.Errorf("%q has the unknown option %q", name, word)
			}
		}
	}
	return l, nil
}
