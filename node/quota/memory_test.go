package quota

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

const capacity = 16_000

func newMemory() *Memory { return NewMemory("test", func() int { return capacity }, 0) }

func client(n int) Client { return Client{Address: strconv.Itoa(n)} }

// fill makes reservations of one byte until one is refused, and returns the bytes and the refusal.
func fill(m *Memory, c Client) (bytes int, err error) {
	for ; ; bytes++ {
		if err := new(m.NewReservation(c)).Add(1); err != nil {
			return bytes, err
		}
	}
}

func TestClientThatReservesMostIsRefusedFirst(t *testing.T) {
	m := newMemory()
	bytes, err := fill(m, client(1))
	if bytes != capacity/2 || !errors.Is(err, api.ErrRateLimited) || !strings.Contains(err.Error(), "limit=test") {
		t.Errorf("one client got %d bytes, then %v; want half, then a refusal that names the limit", bytes, err)
	}
	if bytes, _ := fill(m, client(2)); bytes != capacity/4 || m.Refusals() != 2 {
		t.Errorf("another client got %d bytes, with %d refusals; want a quarter and 2", bytes, m.Refusals())
	}
}

func TestClientMayReserveOneLargeResponse(t *testing.T) {
	m := newMemory()
	_, _ = fill(m, client(1))
	response := m.NewReservation(client(2))
	for range 14 { // the services in the first events of a watch
		if err := response.AddShared(new(int), capacity/16); err != nil {
			t.Fatal(err)
		}
	}
	for _, err := range []error{response.Add(1), new(m.NewReservation(client(2))).Add(1)} {
		if !errors.Is(err, api.ErrRateLimited) {
			t.Errorf("more for the same client: %v, want ErrRateLimited", err)
		}
	}
	if err := new(m.NewReservation(client(3))).Add(1); !errors.Is(err, fault.ErrOverloaded) {
		t.Errorf("a third client: %v, want ErrOverloaded", err)
	}
}

func TestOneClientNeverLocksOutAnother(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newMemory()
		reservations := []Reservation{
			m.NewReservation(client(1)), m.NewReservation(client(1)), m.NewReservation(client(1)),
		}
		for _, bytes := range rapid.SliceOf(rapid.IntRange(1, capacity)).Draw(t, "bytes") {
			_ = reservations[bytes%len(reservations)].Add(bytes)
		}
		if err := new(m.NewReservation(client(2))).Add(capacity * 7 / 8); err != nil {
			t.Fatal(err)
		}
	})
}

func TestSharedBufferCountsOnce(t *testing.T) {
	m, buffer := newMemory(), new(int)
	for n := range 5_000 {
		if err := new(m.NewReservation(client(n%2))).AddShared(buffer, 3_000); err != nil {
			t.Fatalf("reader %d: %v", n, err)
		}
	}
	if m.Used() != 3_000 {
		t.Errorf("%d bytes are used, want 3000", m.Used())
	}
}

func TestMemoryCountsReservations(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := NewMemory("test", func() int { return capacity }, rapid.IntRange(0, 100).Draw(t, "exempt"))
		buffers := []any{nil, new(int), new(int), new(int)}
		reservations := make([]Reservation, 8)
		for n := range reservations {
			reservations[n] = m.NewReservation(client(n % 3))
		}
		reservation := func(t *rapid.T) *Reservation {
			return &reservations[rapid.IntRange(0, len(reservations)-1).Draw(t, "reservation")]
		}
		t.Repeat(map[string]func(*rapid.T){
			"share": func(t *rapid.T) {
				_ = reservation(t).AddShared(rapid.SampledFrom(buffers).Draw(t, "buffer"),
					rapid.IntRange(0, capacity).Draw(t, "bytes"))
			},
			"release": func(t *rapid.T) { reservation(t).Release() },
			"": func(t *rapid.T) {
				if used := m.Used(); used < 0 || used > 2*capacity {
					t.Fatalf("%d of %d bytes are used", used, capacity)
				}
			},
		})
		for n := range reservations {
			reservations[n].Release()
		}
		if m.Used() != 0 || len(m.clients) != 0 || len(m.all.buffers) != 0 {
			t.Fatalf("without reservations the quota has %+v and %+v; want nothing", m.all, m.clients)
		}
	})
}
