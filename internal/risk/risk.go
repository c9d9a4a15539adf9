// Package risk is how an operation refuses to lose or expose data. The operation works out its risks
// before it changes anything, and passes them to Check. Each risk has one flag that accepts it.
//
// The refusal comes from where the operation runs, so a client of the admin API is as safe as the
// command line. A request accepts a risk in the boolean field that is named like the flag. The
// package knows no operation, and never asks a user.
package risk

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// violationType marks the violations of a google.rpc.PreconditionFailure that are risks.
const violationType = "RISK"

// Risk is one way in which an operation may lose or expose data.
type Risk struct {
	// Flag accepts the risk.
	Flag Flag
	// Message says what would be lost or exposed, how much of it, and how to avoid that. It does not
	// name the flag.
	Message string
	// Accepted means that the operator has given the flag.
	Accepted bool
}

// New returns a risk with a formatted message.
func New(flag Flag, accepted bool, format string, args ...any) Risk {
	return Risk{Flag: flag, Accepted: accepted, Message: fmt.Sprintf(format, args...)}
}

// String returns the message, and how to accept the risk.
func (r Risk) String() string {
	return fmt.Sprintf("%s (--%s accepts this)", r.Message, r.Flag)
}

// Amount returns a number with a regular noun, as in "1 key" and "2 keys".
func Amount[N int | int64 | uint32 | uint64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Few joins up to n items, and counts the rest.
func Few(items []string, n int) string {
	if len(items) > n {
		return fmt.Sprintf("%s and %d more", strings.Join(items[:n], ", "), len(items)-n)
	}
	return strings.Join(items, ", ")
}

// Check returns a refusal of the risks that are not accepted, or nil if there are none.
func Check(risks ...Risk) error {
	refused := slices.DeleteFunc(slices.Clone(risks), func(r Risk) bool { return r.Accepted })
	if len(refused) == 0 {
		return nil
	}
	return &refusal{refused}
}

// Refused returns the risks of a refusal in err's chain, which may have come over gRPC. It returns nil
// for any other error.
func Refused(err error) []Risk {
	if r, ok := errors.AsType[*refusal](err); ok {
		return r.risks
	}
	var risks []Risk
	for _, detail := range status.Convert(err).Details() {
		failure, _ := detail.(*errdetails.PreconditionFailure)
		for _, v := range failure.GetViolations() {
			if v.Type == violationType {
				risks = append(risks, Risk{Flag: Flag(v.Subject), Message: v.Description})
			}
		}
	}
	return risks
}

// Needs reports whether err refuses a risk that the flag accepts.
func Needs(err error, flag Flag) bool {
	return slices.ContainsFunc(Refused(err), func(r Risk) bool { return r.Flag == flag })
}

// refusal is the error of an operation that has changed nothing, because of risks that were not accepted.
type refusal struct{ risks []Risk }

func (r *refusal) Error() string {
	texts := make([]string, len(r.risks))
	for i, risk := range r.risks {
		texts[i] = risk.String()
	}
	return strings.Join(texts, "; ")
}

// GRPCStatus returns FailedPrecondition, with one violation for each risk.
func (r *refusal) GRPCStatus() *status.Status {
	failure := &errdetails.PreconditionFailure{}
	for _, risk := range r.risks {
		failure.Violations = append(failure.Violations, &errdetails.PreconditionFailure_Violation{
			Type: violationType, Subject: string(risk.Flag), Description: strings.ToValidUTF8(risk.Message, "\uFFFD"),
		})
	}
	s, err := status.New(codes.FailedPrecondition, "hawser: "+strings.ToValidUTF8(r.Error(), "\uFFFD")).WithDetails(failure)
	if err != nil {
		panic(err) // Only invalid UTF-8 fails to encode.
	}
	return s
}
