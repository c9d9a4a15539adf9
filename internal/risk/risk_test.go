package risk

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestOnlyRisksThatAreNotAcceptedAreRefused(t *testing.T) {
	accepted, lost := New(KeepNewest, true, "torn"), New(Discard, false, "%d keys are deleted", 5)
	if err := errors.Join(Check(), Check(accepted)); err != nil {
		t.Fatal(err)
	}
	err := Check(accepted, lost)
	if got, want := fmt.Sprint(err), "5 keys are deleted (--discard accepts this)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if !Needs(err, Discard) || Needs(err, KeepNewest) {
		t.Errorf("the refusal has the risks %v", Refused(err))
	}
}

func TestARefusalSurvivesWrappingAndGRPC(t *testing.T) {
	want := []Risk{New(Discard, false, "lost"), New(AllowAnonymous, false, "exposed")}
	wrapped := fmt.Errorf("start: %w", Check(want...))
	received := status.ErrorProto(status.Convert(wrapped).Proto())
	for _, err := range []error{wrapped, received, fmt.Errorf("call: %w", received)} {
		if got := Refused(err); !slices.Equal(got, want) || status.Code(err) != codes.FailedPrecondition {
			t.Errorf("%v has the code %v and the risks %v", err, status.Code(err), got)
		}
	}
	if err := status.Convert(Check(New(Discard, false, "key \xff"))).Err(); !Needs(err, Discard) {
		t.Errorf("a message that is not UTF-8 gives %v", err)
	}
	for _, err := range []error{nil, errors.New("other"), status.Error(codes.FailedPrecondition, "other")} {
		if got := Refused(err); got != nil {
			t.Errorf("%v has the risks %v", err, got)
		}
	}
}
