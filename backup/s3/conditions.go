package s3

import (
	"errors"
	"fmt"
	"time"
)

// testInterval is how long a test of the conditional writes holds. A test in every run would exceed
// the one write per second that some servers allow to a key.
const testInterval = time.Hour

// conditionsTest records in the lock that a server has passed testConditions.
type conditionsTest struct {
	Endpoint string    `json:"endpoint"`
	Time     time.Time `json:"time"`
}

func (t conditionsTest) holdsFor(endpoint string) bool {
	return t.Endpoint == endpoint && time.Since(t.Time).Abs() < testInterval
}

// errRightConditionFails means that the server rejects the lock's own ETag, with quotes and without.
var errRightConditionFails = errors.New("the server rejects If-Match with the object's own ETag, so the lock cannot be renewed; " + unconditionalHint)

const unconditionalHint = "upgrade it, or write to a directory and copy the files"

// testConditions checks that the server accepts a write whose condition holds, and rejects two whose
// conditions do not. matched is true if it has just accepted one. No other goroutine has the lock yet.
func (l *lock) testConditions(matched bool) error {
	// This comes first, because it finds the form in which the server reads an ETag.
	if !matched {
		if err := l.confirm(); err != nil {
			return err
		}
	}
	for _, etag := range []string{"", "00000000000000000000000000000000"} {
		err := l.put(l.store.ctx, l.condition(etag))
		if err == nil {
			return fmt.Errorf("%s ignores conditional writes (If-None-Match and If-Match), so two writers could corrupt a backup; %s",
				l.store.endpoint, unconditionalHint)
		} else if !failedCondition(err) {
			return l.store.failure("write", lockName, err)
		}
	}
	l.content.Tested = conditionsTest{l.store.endpoint, time.Now().UTC()}
	return nil
}

// condition is the headers of a conditional write. The zero value always holds.
type condition struct{ ifMatch, ifNoneMatch *string }

var ifAbsent = condition{ifNoneMatch: new("*")}

// condition requires an ETag, or that there is no object if it is empty.
func (l *lock) condition(etag string) condition {
	switch {
	case etag == "":
		return ifAbsent
	case l.content.BareETag:
		return condition{ifMatch: &etag}
	}
	return condition{ifMatch: new(`"` + etag + `"`)}
}
