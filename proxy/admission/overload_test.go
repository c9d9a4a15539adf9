package admission

import (
	"errors"
	"testing"
	"time"
)

func TestAShortDeadlineIsNoOverload(t *testing.T) {
	m := &model{bytesPerSecond: 10e6}
	c := m.node(Config{})
	scanner := submit(t, c, put("lister", 1, 100)).Scanner(t.Context())
	request := put("heavy", 1, 400e3)
	m.loop(c, request, 10, &load{})
	m.run(5 * time.Second)

	hurried := request
	hurried.Patience = time.Millisecond
	if err := m.outcome(t, c, hurried); !errors.Is(err, ErrOverloaded) || scanner.Overloaded() {
		t.Errorf("a request with a short deadline: %v; overloaded: %t", err, scanner.Overloaded())
	}
	m.loop(c, request, 500, &load{})
	for range 3 {
		if m.run(overloadPeriod); !scanner.Overloaded() {
			t.Errorf("not overloaded at %v", m.now)
		}
	}
}
