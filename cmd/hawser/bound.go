package main

import (
	"errors"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// noBound is how flags and tables say that a quota or limit does not apply.
const noBound = "none"

// boundKind is what a quota or limit bounds, as the help names it. A bound of 0 is noBound.
type boundKind string

const (
	countBound boundKind = "count"
	sizeBound  boundKind = "size"
)

// addBoundFlag adds a flag that leaves *value nil unless it is given.
func addBoundFlag(cmd *cobra.Command, value **int64, name string, kind boundKind, usage string) {
	format := func(n *int64) string { return known(n, "", func(n int64) string { return strconv.FormatInt(n, 10) }) }
	cmd.Flags().Var(flagValue[*int64]{value, string(kind), kind.parse, format}, name, usage+`, or "none"`)
}

func (k boundKind) parse(text string) (*int64, error) {
	n, err := strconv.ParseUint(text, 10, 64)
	switch {
	case text == noBound:
		return new(int64), nil
	case strings.HasPrefix(text, "-"):
		return nil, errors.New("must not be negative")
	case k == sizeBound:
		size, err := config.ParseByteSize(text)
		if err != nil {
			return nil, err
		}
		n = uint64(size)
	case err != nil:
		return nil, errors.New(`must be a whole number, or "none"`)
	}
	switch {
	case n == 0:
		return nil, errors.New(`must be at least 1; "none" removes the bound`)
	case n > placementpb.MaxPolicyValue:
		return nil, errors.New("is too large")
	}
	return new(int64(n)), nil
}

func (k boundKind) text(n int64) string {
	switch {
	case n == 0:
		return noBound
	case k == sizeBound:
		return inspect.SizeText(n)
	}
	return strconv.FormatInt(n, 10)
}
