package export

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/internal/risk"
)

// consentHeader has one value for each flag that a snapshot's caller has given. etcd's request has no fields.
const consentHeader = "hawser-accept-risk"

// WithConsent returns a context whose Snapshot calls accept risks.
func WithConsent(ctx context.Context, consent risk.Consent) context.Context {
	for flag, accepted := range consent.ByFlag() {
		if *accepted {
			ctx = metadata.AppendToOutgoingContext(ctx, consentHeader, string(flag))
		}
	}
	return ctx
}

// ConsentOf returns the risks that the caller of a Snapshot call accepts.
func ConsentOf(ctx context.Context) (consent risk.Consent) {
	fields := consent.ByFlag()
	for _, flag := range metadata.ValueFromIncomingContext(ctx, consentHeader) {
		if accepted, known := fields[risk.Flag(flag)]; known {
			*accepted = true
		}
	}
	return consent
}

// refuse refuses the risks of a snapshot, and says where their flags go, since etcdctl has none.
func refuse(risks ...risk.Risk) error {
	for i := range risks {
		risks[i].Message = "this snapshot needs a flag of 'hawser snapshot save': " + risks[i].Message
	}
	return risk.Check(risks...)
}
