package quota

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
)

const capacity = 16_000

func newPool() *Pool { return NewPool("test", func() int { return capacity }, 0) }

func client(n int) Client { return Client{Address: strconv.Itoa(n)} }

// fill makes claims of one byte until the pool refuses, and returns the bytes and the refusal.
func fill(p *Pool, c Client) (bytes int, err error) {
	for ; ; bytes++ {
		if err := new(p.Claim(c)).Add(1); err != nil {
			return bytes, err
		}
	}
}

func TestClientThatHoldsMostIsRefusedFirst(t *testing.T) {
	p := newPool()
	bytes, err := fill(p, client(1))
	if bytes != capacity/2 || !errors.Is(err, api.ErrRateLimited) || !strings.Contains(err.Error(), "limit test") {
		t.Errorf("one client got %d bytes, then %v; want half, then a refusal that names the limit", bytes, err)
	}
	if bytes, _ := fill(p, client(2)); bytes != capacity/4 || p.Refusals() != 2 {
		t.Errorf("another client got %d bytes, with %d refusals; want a quarter and 2", bytes, p.Refusals())
	}
}

func TestClientMayHoldOneLargeAnswer(t *testing.T) {
	p := newPool()
	_, _ = fill(p, client(1))
	answer := p.Claim(client(2))
	for range 14 { // the services in the first events of a watch
		if err := answer.Share(new(int), capacity/16); err != nil {
			t.Fatal(err)
		}
	}
	for _, err := range []error{answer.Add(1), new(p.Claim(client(2))).Add(1)} {
		if !errors.Is(err, api.ErrRateLimited) {
			t.Errorf("more for the same client: %v, want ErrRateLimited", err)
		}
	}
	if err := new(p.Claim(client(3))).Add(1); !errors.Is(err, fault.ErrOverloaded) {
		t.Errorf("a third client: %v, want ErrOverloaded", err)
	}
}

func TestOneClientNeverLocksOutAnother(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := newPool()
		claims := []Claim{p.Claim(client(1)), p.Claim(client(1)), p.Claim(client(1))}
		for _, bytes := range rapid.SliceOf(rapid.IntRange(1, capacity)).Draw(t, "bytes") {
			_ = claims[bytes%len(claims)].Add(bytes)
		}
		if err := new(p.Claim(client(2))).Add(capacity * 7 / 8); err != nil {
			t.Fatal(err)
		}
	})
}

func TestSharedBufferCountsOnce(t *testing.T) {
	p, buffer := newPool(), new(int)
	for n := range 5_000 {
		if err := new(p.Claim(client(n%2))).Share(buffer, 3_000); err != nil {
			t.Fatalf("reader %d: %v", n, err)
		}
	}
	if p.Used() != 3_000 {
		t.Errorf("%d bytes are used, want 3000", p.Used())
	}
}

func TestPoolCountsWhatClaimsHold(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := NewPool("test", func() int { return capacity }, rapid.IntRange(0, 100).Draw(t, "exempt"))
		buffers := []any{nil, new(int), new(int), new(int)}
		claims := make([]Claim, 8)
		for n := range claims {
			claims[n] = p.Claim(client(n % 3))
		}
		claim := func(t *rapid.T) *Claim { return &claims[rapid.IntRange(0, len(claims)-1).Draw(t, "claim")] }
		t.Repeat(map[string]func(*rapid.T){
			"share": func(t *rapid.T) {
				_ = claim(t).Share(rapid.SampledFrom(buffers).Draw(t, "buffer"), rapid.IntRange(0, capacity).Draw(t, "bytes"))
			},
			"release": func(t *rapid.T) { claim(t).Release() },
			"": func(t *rapid.T) {
				if used := p.Used(); used < 0 || used > 2*capacity {
					t.Fatalf("%d of %d bytes are used", used, capacity)
				}
			},
		})
		for n := range claims {
			claims[n].Release()
		}
		if p.Used() != 0 || len(p.clients) != 0 || len(p.all.buffers) != 0 {
			t.Fatalf("without claims the pool has %+v and %+v; want nothing", p.all, p.clients)
		}
	})
}
