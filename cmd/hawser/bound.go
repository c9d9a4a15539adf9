package main

import (
	"errors"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// noBound is how flags and tables say that a quota or limit does not apply.
const noBound = "none"

// boundFlag is a flag of a quota or limit. It sets *value, to 0 for noBound.
type boundFlag struct {
	value  **int64
	isSize bool
}

func addBoundFlag(cmd *cobra.Command, value **int64, name string, isSize bool, usage string) {
	cmd.Flags().Var(boundFlag{value, isSize}, name, usage+`, or "none"`)
}

func (f boundFlag) Type() string {
	if f.isSize {
		return "size"
	}
	return "count"
}

func (f boundFlag) String() string {
	if *f.value == nil {
		return ""
	}
	return strconv.FormatInt(**f.value, 10)
}

func (f boundFlag) Set(text string) error {
	if text == noBound {
		*f.value = new(int64)
		return nil
	}
	if strings.HasPrefix(text, "-") {
		return errors.New("must not be negative")
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if f.isSize {
		size, err := parseByteSize(text)
		if err != nil {
			return err
		}
		n = *size
	} else if err != nil {
		return errors.New(`must be a whole number, or "none"`)
	}
	switch {
	case n == 0:
		return errors.New(`must be at least 1; "none" removes the bound`)
	case n > placementpb.MaxPolicyValue:
		return errors.New("is too large")
	}
	*f.value = new(int64(n))
	return nil
}

func countBoundText(n int64) string {
	if n == 0 {
		return noBound
	}
	return strconv.FormatInt(n, 10)
}

func sizeBoundText(n int64) string {
	if n == 0 {
		return noBound
	}
	return exactSizeText(uint64(n))
}
