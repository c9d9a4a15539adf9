package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const keyInsteadOfID = "name the range by a key that it holds, instead of its ID"

// rangeKey is --key, which names a range by one of its keys. etcdctl's flag for a private key has the same
// name, so the first value goes to a client certificate that needs one.
type rangeKey struct {
	env
	// texts has at most one value once the arguments have been checked.
	texts []string
}

// addRangeKey gives a command --key and --key-format. args checks the arguments as if the range had been named
// by its ID, in the first of them.
func (e env) addRangeKey(cmd *cobra.Command, usage string, args cobra.PositionalArgs) *rangeKey {
	k := &rangeKey{env: e}
	cmd.Flags().StringArrayVar(&k.texts, "key", nil, usage+"; with --cert, a first --key is its private key")
	e.keyFormat.addFlag(cmd)
	cmd.Args = func(cmd *cobra.Command, given []string) error {
		hadKey := k.isSet()
		if err := k.takePrivateKey(); err != nil {
			return err
		}
		switch {
		case len(k.texts) > 1:
			return errors.New("--key names one range")
		case args == nil:
			return nil
		}
		err := args(cmd, slices.Concat(k.texts, given))
		switch {
		case err == nil || !hadKey:
			return err
		case k.isSet():
			return fmt.Errorf("%w, counting --key as the ID", err)
		}
		return fmt.Errorf("%w; the first --key is the private key of the certificate", err)
	}
	return k
}

// takePrivateKey gives the first value to the connection, if the command line has a certificate, or the environment
// has one without its key.
func (k *rangeKey) takePrivateKey() error {
	_, cert := k.conn.variable("cert")
	_, key := k.conn.variable("key")
	if needsKey := k.conn.cert != "" || cert != "" && key == ""; !needsKey || len(k.texts) == 0 {
		return nil
	}
	private := k.texts[0]
	k.texts = slices.DeleteFunc(k.texts, func(text string) bool { return text == private })
	return k.conn.flags.Set("key", private)
}

func (k *rangeKey) isSet() bool { return len(k.texts) > 0 }

// span returns the span of the key alone.
func (k *rangeKey) span() (rangepb.Span, error) {
	key, err := k.decodeKey(k.texts[0])
	return rangepb.Span{Start: key, End: slices.Concat(key, []byte{0})}, err
}

// rangeID returns the range that holds the key or, without --key, the one in the first argument. It also returns
// the other arguments.
func (k *rangeKey) rangeID(ctx context.Context, args []string) (id uint64, rest []string, err error) {
	if !k.isSet() {
		id, err = parseRangeID(args[0])
		return id, args[1:], err
	}
	span, err := k.span()
	if err != nil {
		return 0, nil, err
	}
	list, err := k.rangesOver(ctx, span)
	if err != nil {
		return 0, nil, err
	}
	if len(list.Ranges) != 1 {
		return 0, nil, failf(exitNotFound, "the server names no range for the key %s", adminpb.KeyText(span.Start))
	}
	return list.Ranges[0].Desc.GetRangeId(), args, nil
}

// rangesOver lists the ranges that have keys of a span.
func (e env) rangesOver(ctx context.Context, span rangepb.Span) (*adminpb.ListRangesResponse, error) {
	list, err := lookUp(ctx, e.conn, (*admin).ListRanges, &adminpb.ListRangesRequest{Start: span.Start, End: span.End})
	if err == nil && len(span.Start)+len(span.End) > 0 { // During an upgrade, the server may still list all ranges.
		list.Ranges = slices.DeleteFunc(list.Ranges, func(r *adminpb.RangeInfo) bool { return !r.Desc.Span().Overlaps(span) })
	}
	return list, err
}
