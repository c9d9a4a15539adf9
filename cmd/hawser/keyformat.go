package main

import (
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// keyFormat is --key-format: how a command's keys and prefixes are written.
type keyFormat string

const (
	// keysAsText takes a key in quotes as tables print it, and any other as it stands.
	keysAsText keyFormat = "text"
	keysRaw    keyFormat = "raw"
	keysInHex  keyFormat = "hex"
	// keysInBase64 is how JSON has them.
	keysInBase64 keyFormat = "base64"
)

func (f *keyFormat) String() string { return string(*f) }
func (f *keyFormat) Type() string   { return "text|raw|hex|base64" }
func (f *keyFormat) Set(s string) error {
	switch v := keyFormat(s); v {
	case keysAsText, keysRaw, keysInHex, keysInBase64:
		*f = v
		return nil
	}
	return errors.New("must be text, raw, hex or base64")
}

func (f *keyFormat) addFlag(cmd *cobra.Command) {
	*f = keysAsText
	cmd.Flags().Var(f, "key-format", "form of keys and prefixes: text may be quoted as in tables, and base64 is that of JSON")
}

// isEncoded reports whether white space around a key cannot be part of it.
func (f keyFormat) isEncoded() bool { return f == keysInHex || f == keysInBase64 }

// shortenedKey matches what adminpb.KeyText makes of a long key.
var shortenedKey = regexp.MustCompile(`^".*"\.\.\.".*"( \([0-9]+ bytes\))?$`)

// decode returns the key that a user has given.
func (f keyFormat) decode(text string) ([]byte, error) {
	switch f {
	case keysRaw:
		return []byte(text), nil
	case keysInHex:
		return decodeHexKey([]byte(text))
	case keysInBase64:
		key, err := base64.StdEncoding.DecodeString(withoutQuotes(text))
		if err != nil {
			return nil, fmt.Errorf("key %s is not in base64: %w", adminpb.KeyText([]byte(text)), err)
		}
		return key, nil
	}
	key := withoutQuotes(text)
	if key == text && shortenedKey.MatchString(text) {
		return nil, errors.New("a table has shortened this key; take it from the output of -o json, and add --key-format base64")
	}
	return []byte(key), nil
}

// argument is decode for a command line.
func (f keyFormat) argument(text string) ([]byte, error) {
	key, err := f.decode(text)
	if err != nil {
		return nil, failf(exitUsage, "%w", err)
	}
	return key, nil
}

// withoutQuotes removes the quotes and escapes from a key or name that is written exactly as the commands print it.
// It returns any other text unchanged.
func withoutQuotes(text string) string {
	if plain, err := strconv.Unquote(text); err == nil && strconv.Quote(plain) == text {
		return plain
	}
	return text
}
