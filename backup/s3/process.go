package s3

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// processTimeout is that of AWS's own clients.
const processTimeout = time.Minute

// process runs a profile's credential_process. The library's provider would wait for it forever.
type process struct {
	credentials.Expiry
	command []string
	// permanent is true once the command has printed keys that do not expire.
	permanent bool
}

func (p *process) IsExpired() bool { return !p.permanent && p.Expiry.IsExpired() }

func (p *process) Retrieve() (credentials.Value, error) { return p.RetrieveWithCredContext(nil) }

func (p *process) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	ctx := context.Background()
	if cc != nil && cc.Context != nil {
		ctx = cc.Context
	}
	ctx, cancel := context.WithTimeout(ctx, processTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, p.command[0], p.command[1:]...)
	cmd.WaitDelay = time.Second // A child of the command may keep its output open.
	out, err := cmd.Output()
	if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return credentials.Value{}, fmt.Errorf("credential_process: %w", cmp.Or(ctx.Err(), err))
	}
	var keys struct {
		AccessKeyID, SecretAccessKey, SessionToken string
		Expiration                                 time.Time
	}
	if json.Unmarshal(out, &keys) != nil { // The error may quote the output.
		return credentials.Value{}, errors.New("credential_process did not print credentials as JSON")
	}
	if p.permanent = keys.Expiration.IsZero() && keys.SecretAccessKey != ""; !p.permanent {
		p.SetExpiration(keys.Expiration, credentials.DefaultExpiryWindow)
	}
	return credentials.Value{
		AccessKeyID: keys.AccessKeyID, SecretAccessKey: keys.SecretAccessKey, SessionToken: keys.SessionToken,
		Expiration: keys.Expiration, SignerType: credentials.SignatureV4,
	}, nil
}
