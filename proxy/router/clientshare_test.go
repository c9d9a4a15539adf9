package router

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// served reports whether a response is complete without any other being read.
func (l *listers) served(s *Share) bool {
	for ; len(l.ready) > 0; l.ready = l.ready[1:] {
		l.ready[0]()
	}
	return slices.Contains(l.complete, s)
}

func TestClientWithoutTenantsHasTheWholeLimit(t *testing.T) {
	l := &listers{Responses: NewResponses(64 * mib)}
	for i := range 7 {
		if !l.served(l.begin("apiserver", 8)) {
			t.Fatalf("list %d waits", i)
		}
	}
}

func TestTenantGetsAResponseAsLargeAsTheLimit(t *testing.T) {
	for _, free := range []int{0, 3, 1000} {
		l, left := &listers{Responses: NewResponses(64 * mib)}, free
		l.SetHeadroom(func(int64) bool { left--; return left >= 0 })
		s := l.shareOf("tenant a")
		if err := fill(s, 63); err != nil {
			t.Fatalf("with headroom for %d steps: %v", free, err)
		}
		neighbour := l.begin("tenant b", 20)
		served := l.served(neighbour)
		if obstructs, oversize := s.Obstructs(); served != (left >= 0) || obstructs == served || oversize == served {
			t.Errorf("with headroom for %d steps: the neighbour is served: %t, obstructed: %t", free, served, obstructs)
		}
		if s.Release(); !l.served(neighbour) {
			t.Error("the neighbour still waits")
		}
	}
}

func TestEventsDoNotWaitBehindTheirClientsLists(t *testing.T) {
	for _, principal := range []string{"user", "tenant a"} {
		l := &listers{Responses: NewResponsesWithReserve(64 * mib)}
		for range 100 {
			l.served(l.begin(principal, 1))
		}
		for i := range 100 {
			event := l.begin(principal+"'s events", 2)
			if !l.served(event) {
				t.Fatalf("event %d of %s waits", i, principal)
			}
			event.Release()
		}
	}
}

func TestModestResponseGetsTheReserveWhenThatIsFreeAgain(t *testing.T) {
	l := &listers{Responses: NewResponsesWithReserve(64 * mib)}
	l.begin("user", 64)
	l.begin("user", 64)
	first, second := l.begin("user", 3), l.begin("user", 1)
	if !l.served(first) || l.served(second) {
		t.Fatal("the first response has not filled its client's part of the reserve")
	}
	if first.Release(); !l.served(second) {
		t.Error("it waits for the huge ones")
	}
}

func TestSeveralTenantsLeaveMemory(t *testing.T) {
	l := &listers{Responses: NewResponsesWithReserve(64 * mib)}
	for i := range 4 {
		l.served(l.begin(fmt.Sprint("tenant ", i), 24))
	}
	if !l.served(l.begin("tenant with a list", 6)) {
		t.Error("a list waits beside four tenants that do not read")
	}
	for size := int64(4 * mib); size > smallResponseBytes; size /= 2 {
		for i := range 50 {
			_ = l.shareOf(fmt.Sprint("tenant ", i)).HoldEncoded(size) // most find no memory
		}
	}
	for _, name := range []string{"tenant q", "tenant q's events", "root"} {
		if err := l.shareOf(name).HoldEncoded(160 << 10); err != nil {
			t.Errorf("%s beside fifty: %v", name, err)
		}
	}
}

func TestEveryResponseIsServedOnceOthersAreRead(t *testing.T) {
	names := []string{"user", "user's events", "tenant a", "tenant a's events", "tenant b", "tenant c"}
	for seed := range uint64(5) {
		l, random := &listers{Responses: NewResponsesWithReserve(32 * mib)}, rand.New(rand.NewPCG(seed, 0))
		for begun, read := 0, 0; read < 40; {
			if begun < 40 && (begun == read || random.IntN(3) > 0) {
				l.begin(names[random.IntN(len(names))], 1+random.IntN(1<<random.IntN(6)))
				begun++
				continue
			}
			if l.served(nil); len(l.complete) == 0 {
				t.Fatalf("seed %d: %d responses wait for nothing", seed, begun-read)
			}
			l.wantHeld(t, 0, 36*mib)
			at := random.IntN(len(l.complete))
			l.complete[at].Release()
			l.complete, read = slices.Delete(l.complete, at, at+1), read+1
		}
		l.wantHeld(t, 0, 0)
	}
}
