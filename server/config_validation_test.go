package server

import (
	"strings"
	"testing"
)

func TestInvalidConfigIsRejected(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*Config){
		"--data-dir is missing":   func(c *Config) { c.DataDir = "" },
		"--node-id is missing":    func(c *Config) { c.ID = "" },
		`--node-id "a/b" is not`:  func(c *Config) { c.ID = "a/b" },
		`--node-id "a@b" is not`:  func(c *Config) { c.ID = "a@b" },
		"1 to 20, not -1":         func(c *Config) { c.RaftMultiplier = -1 },
		"1 to 20, not 21":         func(c *Config) { c.RaftMultiplier = 21 },
		"1 to 9 voters, not -1":   func(c *Config) { c.BootstrapExpect = -1 },
		"1 to 9 voters, not 10":   func(c *Config) { c.BootstrapExpect = 10 },
		"--nonvoter needs --join": func(c *Config) { c.NonVoter = true },
		"exclude each other":      func(c *Config) { c.NonVoter, c.BootstrapExpect = true, 3 },
		"--dead-after must be":    func(c *Config) { c.DeadAfter = -1 },
		"has no port":             func(c *Config) { c.GossipAddr = "127.0.0.1:http" },
	} {
		c := Config{
			ID: "n1", DataDir: t.TempDir(), HTTPAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
		}
		change(&c)
		if _, err := Start(t.Context(), c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the start returned %v, want an error with %q", err, want)
		}
	}
}
