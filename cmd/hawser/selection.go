package main

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// selectionHelp is part of the help of the commands that have selectionFlags.
const selectionHelp = `

--prefix, --match and --keys-file add up, and --exclude takes away. In a pattern, * stands for any
bytes, also slashes. A pattern also covers the keys below those that match it.`

// selectionFlags say which keys `history`, `changes` and `undo` are about.
type selectionFlags struct {
	prefixes, patterns, exclusions, files, namespaces []string
	etcdPrefix                                        string
}

func (f *selectionFlags) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringArrayVar(&f.prefixes, "prefix", nil, `select the keys with this prefix; "" means all keys (repeatable)`)
	flags.StringArrayVar(&f.patterns, "match", nil, `select the keys that match a pattern, such as '/registry/*/shop/*' (repeatable)`)
	flags.StringArrayVar(&f.files, "keys-file", nil, `select the keys in a file, one on each line; "-" is standard input (repeatable)`)
	flags.StringArrayVarP(&f.namespaces, "namespace", "n", nil, "select a Kubernetes namespace and all its objects")
	flags.StringVar(&f.etcdPrefix, "etcd-prefix", "", "the API server's flag of that name, for --namespace (default: /registry)")
	flags.StringArrayVar(&f.exclusions, "exclude", nil, "leave out the keys that match a pattern (repeatable)")
}

// selectorKind is the flag of a selector, or none for a KEY.
type selectorKind string

const (
	oneKey    selectorKind = ""
	byPrefix  selectorKind = "prefix"
	byPattern selectorKind = "match"
	excluded  selectorKind = "exclude"
)

// selector is a key, a prefix or a pattern of the command line.
type selector struct {
	kind selectorKind
	// text is as the user gave it, and key is decoded.
	text string
	key  []byte
}

// selection is the keys of a command, as the user has selected them.
type selection struct {
	selectors []selector
	// files have the listed keys, in format.
	files  []string
	listed [][]byte
	format keyFormat
	// namespace has no name unless it is selected.
	namespace past.Namespace
}

// namespaceName matches those that Kubernetes allows.
var namespaceName = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`)

// check rejects flags that select nothing, or do not go together. arg names the command's argument.
func (f *selectionFlags) check(args []string, arg string) error {
	others := len(args) + len(f.prefixes) + len(f.patterns) + len(f.files)
	switch {
	case len(args) > 0 && len(f.prefixes) > 0:
		return failf(exitUsage, "give either a %s or --prefix PREFIX; unlike etcdctl's, this --prefix is followed by the prefix", arg)
	case others+len(f.namespaces) == 0:
		return failf(exitUsage, "give either a %s or --prefix PREFIX, or else --match, --keys-file or --namespace", arg)
	case len(f.namespaces) > 0 && others+len(f.namespaces) > 1:
		return failf(exitUsage, "--namespace selects one namespace, and goes only with --exclude")
	case len(f.namespaces) > 0 && !namespaceName.MatchString(f.namespaces[0]):
		return failf(exitUsage, "--namespace: %q is not the name of a namespace", f.namespaces[0])
	case len(f.namespaces) == 0 && f.etcdPrefix != "":
		return failf(exitUsage, "--etcd-prefix goes with --namespace")
	}
	return nil
}

// selectKeys reads the flags and their files. argKind is what the command's argument is.
func (p *pastCommand) selectKeys(args []string, argKind selectorKind) (*selection, error) {
	f, s := &p.selectionFlags, &selection{files: p.selectionFlags.files, format: p.keyFormat}
	if err := f.check(args, strings.ToUpper(string(cmp.Or(argKind, "key")))); err != nil {
		return nil, err
	}
	for i, texts := range [][]string{args, f.prefixes, f.patterns, f.exclusions} {
		kind := []selectorKind{argKind, byPrefix, byPattern, excluded}[i]
		for _, text := range texts {
			key, err := p.decodeKey(text)
			switch {
			case err != nil:
				return nil, err
			case len(key) == 0 && kind == oneKey:
				return nil, failf(exitUsage, "the key must not be empty")
			case len(key) == 0 && kind != byPrefix:
				return nil, failf(exitUsage, "--%s must not be empty", kind)
			}
			s.selectors = append(s.selectors, selector{kind, text, key})
		}
	}
	for _, path := range f.files {
		keys, err := readKeys(p.app, path, p.keyFormat)
		if err != nil {
			return nil, failf(exitUsage, "--keys-file: %w", err)
		} else if len(keys) == 0 {
			return nil, failf(exitUsage, "--keys-file: %s has no key", path)
		}
		s.listed = append(s.listed, keys...)
	}
	if len(f.namespaces) > 0 {
		s.namespace = past.Namespace{Root: kube.RootOfPrefix(cmp.Or(f.etcdPrefix, string(kube.DefaultRoot))), Name: f.namespaces[0]}
	}
	return s, nil
}

func (s *selection) isNamespace() bool { return s.namespace.Name != "" }

func (s *selection) keys() (keys past.Keys) {
	listed := slices.Clone(s.listed)
	for _, one := range s.selectors {
		switch one.kind {
		case oneKey:
			listed = append(listed, one.key)
		case byPrefix:
			keys.Selectors = append(keys.Selectors, past.Prefix(one.key))
		case byPattern:
			keys.Selectors = append(keys.Selectors, past.NewPattern(one.key))
		case excluded:
			keys.Exclusions = append(keys.Exclusions, past.NewPattern(one.key))
		}
	}
	if len(listed) > 0 {
		keys.Selectors = append(keys.Selectors, past.List(listed...))
	}
	if s.isNamespace() {
		keys.Selectors = append(keys.Selectors, s.namespace)
	}
	return keys
}

// prefixOf returns the longest start of a key that the selection spells out.
func (s *selection) prefixOf(key []byte) []byte {
	longest := len(s.namespace.Root)
	for _, one := range s.selectors {
		literal := one.key
		if one.kind == byPattern {
			literal, _, _ = bytes.Cut(literal, []byte("*"))
		}
		if one.kind != excluded && bytes.HasPrefix(key, literal) {
			longest = max(longest, len(literal))
		}
	}
	return key[:longest]
}

// String names the keys in a sentence.
func (s *selection) String() string {
	var included, left []string
	for _, one := range s.selectors {
		if text := adminpb.KeyText(one.key); one.kind == excluded {
			left = append(left, text)
		} else {
			included = append(included, map[selectorKind]string{oneKey: "key ", byPrefix: "prefix ", byPattern: "pattern "}[one.kind]+text)
		}
	}
	if len(s.listed) > 0 {
		included = append(included, fmt.Sprintf("the listed keys (%d)", len(s.listed)))
	}
	if s.isNamespace() {
		included = append(included, "namespace "+s.namespace.Name)
	}
	if len(left) > 0 {
		return strings.Join(included, " and ") + ", except " + strings.Join(left, " and ") + ","
	}
	return strings.Join(included, " and ")
}

// hint returns what to try if the selection has no change, or nothing.
func (s *selection) hint() string {
	for _, one := range s.selectors {
		if (one.kind == oneKey || one.kind == byPrefix) && bytes.Contains(one.key, []byte("*")) {
			return "An asterisk in a key or a prefix is just that. For a pattern, use --match."
		}
	}
	if len(s.selectors) == 1 && s.selectors[0].kind == oneKey {
		return "If you meant all keys that begin with this key, write --prefix before it."
	}
	return ""
}

// words returns the arguments that give a later command the same keys.
func (s *selection) words() (words []string) {
	needsHex := slices.ContainsFunc(s.selectors, func(one selector) bool {
		key := string(one.key)
		return visibleText(key) != key || strings.Contains(key, "\t") || strings.HasPrefix(key, "-") || withoutQuotes(key) != key
	})
	format := keysByDefault
	if len(s.files) > 0 { // A file's keys cannot be written in another format.
		format = s.format
	} else if needsHex {
		format = keysInHex
	}
	for _, one := range s.selectors {
		if one.kind != oneKey {
			words = append(words, "--"+string(one.kind))
		}
		switch {
		case len(s.files) > 0:
			words = append(words, one.text)
		case needsHex:
			words = append(words, hex.EncodeToString(one.key))
		default:
			words = append(words, string(one.key))
		}
	}
	words = append(words, repeatedFlag("--keys-file", s.files)...)
	if s.isNamespace() {
		words = append(words, "--namespace", s.namespace.Name)
	}
	if s.isNamespace() && s.namespace.Root != kube.DefaultRoot {
		words = append(words, "--etcd-prefix", string(s.namespace.Root))
	}
	if format != keysByDefault {
		words = append(words, "--key-format", string(format))
	}
	return words
}
