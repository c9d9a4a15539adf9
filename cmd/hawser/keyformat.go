package main

import (
	"encoding/base64"
	"encoding/hex"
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
	// keysByDefault is keysRaw with a warning for a key that seems to come from a table.
	keysByDefault keyFormat = ""
	keysRaw       keyFormat = "raw"
	// keysQuoted is how tables have them.
	keysQuoted keyFormat = "quoted"
	keysInHex  keyFormat = "hex"
	// keysInBase64 is how JSON has them.
	keysInBase64 keyFormat = "base64"
)

func (f *keyFormat) addFlag(cmd *cobra.Command) {
	cmd.Flags().Var(choice(f, keysRaw, keysQuoted, keysInHex, keysInBase64), "key-format", "form of keys, prefixes or a user: quoted as in tables, base64 as in JSON (default: raw)")
}

// isEncoded reports whether white space around a key cannot be part of it.
func (f keyFormat) isEncoded() bool { return f != keysByDefault && f != keysRaw }

// shortenedKey matches what adminpb.KeyText makes of a long key.
var shortenedKey = regexp.MustCompile(`^".*"\.\.\.".*"( \([0-9]+ bytes\))?$`)

// decode returns the key that a user has given.
func (f keyFormat) decode(text string) ([]byte, error) {
	switch f {
	case keysQuoted:
		return decodeQuotedKey(text)
	case keysInHex:
		key, err := hex.DecodeString(text)
		if err != nil {
			return nil, fmt.Errorf("key %s is not hexadecimal: %w", adminpb.KeyText([]byte(text)), err)
		}
		return key, nil
	case keysInBase64:
		key, err := base64.StdEncoding.DecodeString(withoutQuotes(text))
		if err != nil {
			return nil, fmt.Errorf("key %s is not in base64: %w", adminpb.KeyText([]byte(text)), err)
		}
		return key, nil
	}
	return []byte(text), nil
}

// decodeQuotedKey reads what adminpb.KeyText prints. An empty text is an argument that was left out.
func decodeQuotedKey(text string) ([]byte, error) {
	key := withoutQuotes(text)
	switch {
	case key != text, text == "":
		return []byte(key), nil
	case shortenedKey.MatchString(text):
		return nil, errors.New("a table has shortened this key; take it from the output of -o json, and use --key-format base64")
	}
	return nil, fmt.Errorf("key %s is not quoted as in a table; in a shell, put single quotes around its double quotes", adminpb.KeyText([]byte(text)))
}

// decodeKey is decode for the command line. It warns of quotes that may not be meant.
func (a *app) decodeKey(text string) ([]byte, error) {
	key, err := a.keyFormat.decode(text)
	if err != nil {
		return nil, failf(exitUsage, "%w", err)
	}
	if a.keyFormat == keysByDefault && (withoutQuotes(text) != text || shortenedKey.MatchString(text)) {
		warn(a.stderr, text+" is used with its quotes; if it comes from a table, add --key-format quoted")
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
