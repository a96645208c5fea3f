package peer

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestRaftConnectionFromAnotherClusterIsRejected(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, own, cluster, to string
		accepted               bool
	}{
		{"same cluster", "A", "A", "v", true},
		{"another cluster", "A", "B", "v", false},
		{"sender without a cluster, such as a node that lost its disk", "A", "", "v", false},
		{"receiver without a cluster", "", "A", "v", false},
		{"both without a cluster", "", "", "v", false},
		{"for the node that had this address before", "A", "A", "w", false},
		{"for no node in particular", "A", "A", "", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p, network := openTestPort(t, c.own)
				defer p.Close()
				conn := dial(t, network, "here:1")
				if _, err := conn.Write(preamble(c.cluster, c.to, Process{})); err != nil {
					t.Fatal(err)
				}
				if !c.accepted {
					requireClosed(t, conn)
					return
				}
				taken, err := p.raft.Accept()
				if err != nil {
					t.Fatal(err)
				}
				go conn.Write([]byte("hello")) //nolint:errcheck // the test reads it
				hello := make([]byte, 5)
				if _, err := io.ReadFull(taken, hello); err != nil || string(hello) != "hello" {
					t.Errorf("after the preamble: %q, %v, want hello", hello, err)
				}
			})
		})
	}
}

func TestRaftAndCallsShareThePeerPort(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := openTestPort(t, "A")
		defer p.Close()
		p.handlers["echo"] = func(_ context.Context, b []byte) ([]byte, error) { return b, nil }
		go p.Serve() //nolint:errcheck // ends with the port
		defer p.StopServing(t.Context())

		conn, err := p.raftLayer(toHere).Dial("here:1", time.Second)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := p.raft.Accept(); err != nil {
			t.Errorf("Raft's connection: %v", err)
		}
		response, err := p.Call(t.Context(), here, "echo", []byte("hello"))
		if err != nil || string(response) != "hello" {
			t.Errorf("the call: %q, %v, want hello", response, err)
		}
		p.client.CloseIdleConnections()
	})
}

func TestSilentConnectionIsClosed(t *testing.T) {
	t.Parallel()
	for name, sent := range map[string]string{"nothing": "", "half a preamble": string(raftPreamble) + "\x1aABC"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p, network := openTestPort(t, "A")
				defer p.Close()
				began := time.Now()
				silent := dial(t, network, "here:1")
				if _, err := io.WriteString(silent, sent); err != nil {
					t.Fatal(err)
				}

				other := dial(t, network, "here:1")
				if _, err := other.Write(preamble("A", "v", Process{})); err != nil {
					t.Fatal(err)
				}
				if _, err := p.raft.Accept(); err != nil {
					t.Fatal(err)
				}
				if time.Since(began) > 0 {
					t.Errorf("the other connection waited for %v, want 0", time.Since(began))
				}

				requireClosed(t, silent)
				if took := time.Since(began); took != preambleTimeout {
					t.Errorf("the silent connection was closed after %v, want %v", took, preambleTimeout)
				}
			})
		})
	}
}

func TestIdleRaftConnectionStaysOpen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, network := openTestPort(t, "A")
		defer p.Close()
		conn := dial(t, network, "here:1")
		if _, err := conn.Write(preamble("A", "v", Process{})); err != nil {
			t.Fatal(err)
		}
		taken, err := p.raft.Accept()
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(24*time.Hour, func() { _, _ = conn.Write([]byte("x")) })
		if _, err := taken.Read(make([]byte, 1)); err != nil {
			t.Errorf("after a day: %v", err)
		}
	})
}

func TestEachByteEndsTheSilenceOfASender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Port{senders: raftSenders{open: map[string]int{}, lastRead: map[string]time.Time{}}}
		sender, receiver := net.Pipe()
		go func() { _, _ = io.Copy(io.Discard, p.senders.add("leader", receiver)) }()
		_, _ = sender.Write([]byte{0})
		time.Sleep(time.Second)
		_ = sender.Close()
		synctest.Wait()
		if got := p.RaftSilence("leader"); got != time.Second {
			t.Errorf("the silence is %s, want 1s", got)
		}
	})
}
