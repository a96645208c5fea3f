package docs

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
)

const webhookInGuide = "https://chat.example.com/hooks/SECRET"

// chatAddress is in the private network of test/production/machines.sh, because app3 has no other.
const chatAddress = "10.0.0.200"

// chat is a webhook like that of Slack. It fails the first try of each message, so only retries get through.
type chat struct {
	t   *testing.T
	url string

	mu       sync.Mutex
	tries    int
	messages []string
}

func startChat(t *testing.T) *chat {
	add := exec.CommandContext(t.Context(), "ip", "address", "add", chatAddress+"/24", "dev", "private")
	if output, err := add.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	l, err := net.Listen("tcp", chatAddress+":0")
	if err != nil {
		t.Fatal(err)
	}
	c := &chat{t: t, url: fmt.Sprintf("http://%s/hooks/SECRET", l.Addr())}
	server := &http.Server{Handler: c, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
	return c
}

func (c *chat) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var message struct{ Text string }
	if err := json.NewDecoder(r.Body).Decode(&message); err != nil || message.Text == "" {
		c.t.Errorf("the webhook got no text: %v", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.tries++; c.tries%2 == 1 {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	c.t.Logf("webhook: %s", message.Text)
	c.messages = append(c.messages, message.Text)
}

// count returns how many messages contain a pattern of [matches].
func (c *chat) count(pattern string) (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, message := range c.messages {
		if hasLine(message, pattern) {
			n++
		}
	}
	return n
}

func (c *chat) await(pattern string) {
	c.t.Helper()
	testutil.Eventually(c.t, 3*time.Minute, func() error {
		if c.count(pattern) == 0 {
			return fmt.Errorf("the webhook has no message like %q", pattern)
		}
		return nil
	})
}

func (c *chat) wantOnce(patterns ...string) {
	c.t.Helper()
	for _, pattern := range patterns {
		if n := c.count(pattern); n != 1 {
			c.t.Errorf("the webhook has %d messages like %q, want one", n, pattern)
		}
	}
}

func (c *chat) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.messages = nil
}
