package sockets

import (
	"net"
	"os/exec"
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

	own, _ := SplitOwn(ListeningAt(int(address.Port())))
	if len(own) != 1 || own[0].Local != address {
		t.Fatalf("got %v, want only %s", own, address)
	}
	if _, pid, _ := Holder(own); pid != child.Process.Pid {
		t.Errorf("the holder is %d, want %d", pid, child.Process.Pid)
	}
}
