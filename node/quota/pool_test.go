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

// fill adds to a claim until the pool refuses, and returns the bytes and the refusal.
func fill(c *Claim) (bytes int, err error) {
	for ; ; bytes++ {
		if err := c.Add(1); err != nil {
			return bytes, err
		}
	}
}

func TestClientThatHoldsMostIsRefusedFirst(t *testing.T) {
	p := newPool()
	greedy, other := p.Claim(client(1)), p.Claim(client(2))
	if bytes, err := fill(&greedy); bytes != 7_500 || !errors.Is(err, api.ErrRateLimited) || !strings.Contains(err.Error(), "limit test") {
		t.Errorf("one client got %d bytes, then %v; want half, then a refusal that names the limit", bytes, err)
	}
	if err := other.Add(10 * capacity); err != nil {
		t.Errorf("the largest answer of another client: %v", err)
	}
	greedy.Release()
	if err := greedy.Add(1); err != nil || p.Refusals() != 1 {
		t.Errorf("after the release: %v and %d refusals; want no error and 1", err, p.Refusals())
	}
}

func TestHeartbeatsAreRefusedLast(t *testing.T) {
	p := newPool()
	var err error
	for n := 0; !errors.Is(err, fault.ErrOverloaded); n++ { // until a client gets nothing
		_, err = fill(new(p.Claim(client(n))))
	}
	heartbeats := p.Claim(Client{Address: "0", Heartbeats: true})
	if bytes, _ := fill(&heartbeats); bytes != capacity/heartbeatShare/2 {
		t.Errorf("the heartbeats of the largest client got %d bytes of a full pool; want half of their share", bytes)
	}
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
				if used := p.Used(); used < 0 || used > capacity {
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
