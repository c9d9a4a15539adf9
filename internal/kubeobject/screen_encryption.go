package kubeobject

import (
	"context"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/kube"
)

// keyUse is what the live objects of a resource show about an encryption key.
type keyUse struct {
	inUse bool
	// anyEncrypted and lastPlaintext, the newest revision of an unencrypted object, are valid unless the key is in use.
	anyEncrypted  bool
	lastPlaintext int64
}

// checkEncryption finds the objects whose key the API server may have dropped: no live object has it, and the server
// has gone over to another key or to none. One such object fails every list.
func (s *Screen) checkEncryption(ctx context.Context, c *candidate) (string, error) {
	if c.folder == "" || !c.Encrypted && s.trustsPlaintext {
		return "", nil
	}
	use, err := s.useOf(ctx, c.folder, c.encryptionKey)
	switch {
	case err != nil, use.inUse, !use.anyEncrypted && use.lastPlaintext <= c.written:
		return "", err
	case c.Encrypted:
		return fmt.Sprintf("No live %s have the encryption key %.100q, so the API server may have dropped that key.", c.address.Resource, c.encryptionKey), nil
	}
	return fmt.Sprintf("All live %s are encrypted, and these are not. If the API server still has the provider identity, add --allow-encrypted-objects.", c.address.Resource), nil
}

// useOf looks in a folder for an encryption key, which is empty for none.
func (s *Screen) useOf(ctx context.Context, folder, encryptionKey string) (use keyUse, err error) {
	question := [2]string{folder, encryptionKey}
	if use, known := s.keyUses[question]; known {
		return use, nil
	}
	use.inUse, err = s.present.find(ctx, folder, func(kv *mvccpb.KeyValue) bool {
		other := kube.EncryptionKey(kv.Value)
		if other == "" {
			use.lastPlaintext = max(use.lastPlaintext, kv.ModRevision)
		} else {
			use.anyEncrypted = true
		}
		return other == encryptionKey
	})
	s.keyUses[question] = use
	return use, ignoreDenial(err)
}
