package sockets

import (
	"maps"
	"net"
	"os/exec"
	"slices"
	"testing"
)

func TestListenerOfAChildIsOwn(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)})
	must(err)
	address := l.Addr().(*net.TCPAddr).AddrPort()
	conn, err := net.Dial("tcp", address.String()) // Its other end has the same port, but does not listen.
	must(err)
	defer conn.Close()

	file, err := l.File()
	must(err)
	child := exec.CommandContext(t.Context(), "sleep", "60")
	child.ExtraFiles = append(child.ExtraFiles, file)
	must(child.Start())
	t.Cleanup(func() { _ = child.Wait() })
	must(file.Close())
	must(l.Close())

	if waiting, err := Unaccepted(int(address.Port())); waiting != 1 || err != nil {
		t.Errorf("got %d, %v, want one connection that is not accepted", waiting, err)
	}
	listening, err := ListeningAt(int(address.Port()))
	must(err)
	own, _ := SplitOwn(listening)
	if len(own) != 1 || own[0].Local != address {
		t.Fatalf("got %v, want only %s", own, address)
	}
	if _, pid, _ := Holder(own); pid != child.Process.Pid {
		t.Errorf("the holder is %d, want %d", pid, child.Process.Pid)
	}
}

func TestNetlinkAndProcListTheSameSockets(t *testing.T) {
	ports := map[uint16]bool{}
	for n := range 400 { // The response has several parts.
		l, err := net.Listen("tcp", []string{"127.0.0.1:0", ":0"}[n%2])
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		ports[l.Addr().(*net.TCPAddr).AddrPort().Port()] = true
		if n == 0 {
			conn, err := net.Dial("tcp", l.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
		}
	}
	list := func(source func(func(Socket, int)) error) map[Socket]int {
		queues := map[Socket]int{}
		err := source(func(s Socket, queued int) {
			if s.Network == "tcp" && ports[s.Local.Port()] {
				queues[s] = queued
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		own, _ := SplitOwn(slices.Collect(maps.Keys(queues)))
		maps.DeleteFunc(queues, func(s Socket, _ int) bool { return !slices.Contains(own, s) })
		return queues
	}
	if got, want := list(dumpListening), list(readTables); len(want) != 400 || !maps.Equal(got, want) {
		t.Errorf("netlink has %d sockets and /proc %d, want the same 400", len(got), len(want))
	}
}
