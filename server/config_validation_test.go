package server

import (
	"strings"
	"testing"
)

func TestInvalidConfigIsRejected(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*Config){
		"DataDir is required":    func(c *Config) { c.DataDir = "" },
		"--node-id is required":  func(c *Config) { c.ID, c.FieldNames = "", map[string]string{"ID": "--node-id"} },
		`ID "a/b"`:               func(c *Config) { c.ID = "a/b" },
		`ID "a@b"`:               func(c *Config) { c.ID = "a@b" },
		`RaftMultiplier "-1"`:    func(c *Config) { c.RaftMultiplier = -1 },
		`RaftMultiplier "21"`:    func(c *Config) { c.RaftMultiplier = 21 },
		`BootstrapExpect "-1"`:   func(c *Config) { c.BootstrapExpect = -1 },
		`BootstrapExpect "10"`:   func(c *Config) { c.BootstrapExpect = 10 },
		"NonVoter requires Join": func(c *Config) { c.NonVoter = true },
		"and BootstrapExpect":    func(c *Config) { c.NonVoter, c.BootstrapExpect = true, 3 },
		"invalid DeadAfter":      func(c *Config) { c.DeadAfter = -1 },
		"invalid GossipAddr":     func(c *Config) { c.GossipAddr = "127.0.0.1:http" },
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
