package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagValue is the value of a flag with a syntax of its own. kind names that in the help.
type flagValue[T any] struct {
	field  *T
	kind   string
	parse  func(text string) (T, error)
	format func(T) string
}

func (v flagValue[T]) Type() string   { return v.kind }
func (v flagValue[T]) String() string { return v.format(*v.field) }

func (v flagValue[T]) Set(text string) (err error) {
	*v.field, err = v.parse(text)
	return err
}

// choice returns the value of a flag that takes one of some words.
func choice[T ~string](field *T, words ...T) pflag.Value {
	format := func(word T) string { return string(word) }
	texts, last := each(words, format), len(words)-1
	return flagValue[T]{field, strings.Join(texts, "|"), func(text string) (T, error) {
		if !slices.Contains(texts, text) {
			return "", fmt.Errorf("must be %s or %s", strings.Join(texts[:last], ", "), texts[last])
		}
		return T(text), nil
	}, format}
}

// refuseSecondValues makes a flag of the command, or of one below it, that is
// given twice with different values an error. pflag takes the last one silently,
// and a part of what was asked for is not done. Flags that are lists grow.
//
// It is for sub-commands. A server's flags are etcd's, where the last one counts.
func refuseSecondValues(cmd *cobra.Command) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if _, list := f.Value.(pflag.SliceValue); !list {
			f.Value = &valueOnce{Value: f.Value}
		}
	})
	for _, sub := range cmd.Commands() {
		refuseSecondValues(sub)
	}
}

// valueOnce is the value of a flag that refuses another one after the first.
type valueOnce struct {
	pflag.Value
	given bool
}

func (v *valueOnce) Set(text string) error {
	first := v.Value.String()
	if err := v.Value.Set(text); err != nil {
		return err
	}
	if v.given && v.Value.String() != first {
		return fmt.Errorf("given already, as %q", first)
	}
	v.given = true
	return nil
}
