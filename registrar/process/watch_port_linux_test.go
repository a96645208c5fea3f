package process

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/client/sockets"
)

// Slow: it waits for something that must not happen.
func TestInheritedSocketCountsOnlyWhenTheApplicationAccepts(t *testing.T) {
	f := newFixture(t)
	port, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	defer port.Close()
	f.Instance.Port = port.Addr().(*net.TCPAddr).Port
	f.WatchPort = true

	inherited, err := os.Open(os.DevNull) // The test keeps the socket, so that it can accept.
	must(t, err)
	shell := exec.Command("sh")
	shell.ExtraFiles = []*os.File{inherited}
	input, err := shell.StdinPipe()
	must(t, err)
	result := make(chan error, 1)
	go func() { result <- Run(t.Context(), shell, f.Config) }()

	time.Sleep(portInterval / 2)
	if all := f.server.Instances("web"); len(all) != 0 {
		t.Errorf("got %+v, want no instance while nothing accepts", all)
	}
	go (&signaledShell{port: port}).accept()
	f.awaitReady()
	fmt.Fprintln(input, "exit")
	must(t, <-result)
	if inherited.Close() == nil {
		t.Error("Run has kept its copy of the socket")
	}
}

func TestOpenPortIsNotEnoughIfItsQueueIsHidden(t *testing.T) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	defer listener.Close()
	unaccepted = func(int) (int, error) { return 0, os.ErrNotExist }
	defer func() { unaccepted = sockets.Unaccepted }()

	var k keeper
	k.Instance.Address, k.Instance.Port = "127.0.0.1", listener.Addr().(*net.TCPAddr).Port
	if err := k.probeAccept(t.Context()); !errors.Is(err, errHiddenQueue) {
		t.Errorf("got %v, want %v", err, errHiddenQueue)
	}
}
