package main

import (
	"context"
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/s3"
	"github.com/hawser-kv/hawser/internal/textfile"
)

// maxKeyFileBytes is far above any list of keys.
const maxKeyFileBytes = 1 << 20

// buckets is shared by all attempts of a server's scheduled backups.
var buckets s3.Opener

// openBackupStore is an archive.Opener.
func openBackupStore(ctx context.Context, url string) (archive.Store, error) {
	if err := archive.CheckURL(url); err != nil {
		return nil, failf(exitUsage, "%w", err)
	}
	return buckets.Open(ctx, url)
}

// openBackups opens a path or URL for reading.
func openBackups(ctx context.Context, url string, identityFiles []string) (l archive.Location, err error) {
	if l.Identities, err = readIdentities(identityFiles); err == nil {
		l.Store, err = openBackupStore(ctx, url)
	}
	return l, err
}

// listBackups reads the catalog at a path or URL.
func listBackups(ctx context.Context, url string, identityFiles []string) (*archive.Catalog, error) {
	location, err := openBackups(ctx, url, identityFiles)
	if err != nil {
		return nil, err
	}
	return location.List()
}

func addIdentityFlag(cmd *cobra.Command, paths *[]string) {
	cmd.Flags().StringArrayVar(paths, "identity-file", nil, "age identity file that decrypts the backup; may be repeated")
}

func readKeyFile(path string) (string, error) {
	if strings.Contains(strings.ToUpper(path), "AGE-SECRET-KEY-") {
		return "", failf(exitUsage, "give the path of a file, not a private key")
	}
	content, err := textfile.Read(path, maxKeyFileBytes)
	if err != nil {
		return "", failf(exitUsage, "%w", err)
	}
	return string(content), nil
}

func readIdentities(paths []string) (all archive.Identities, _ error) {
	for _, path := range paths {
		text, err := readKeyFile(path)
		if err != nil {
			return nil, err
		}
		identities, err := archive.ParseIdentities(text)
		if err != nil {
			return nil, failf(exitUsage, "%s: %w", path, err)
		}
		all = append(all, identities...)
	}
	return all, nil
}

// readRecipients refuses an empty key or file, which would leave the backup unencrypted.
func readRecipients(keys, paths []string) (r archive.Recipients, err error) {
	for _, path := range paths {
		text, err := readKeyFile(path)
		if err != nil {
			return r, err
		}
		keys = append(keys, text)
	}
	for _, text := range keys {
		if r, err = archive.ParseRecipients(text); err == nil && r.Empty() {
			err = errors.New("--recipient and --recipients-file must each give at least one key")
		}
		if err != nil {
			return r, failf(exitUsage, "%w", err)
		}
	}
	if r, err = archive.ParseRecipients(strings.Join(keys, "\n")); err != nil {
		return r, failf(exitUsage, "%w", err)
	}
	return r, nil
}
