package integration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/subprocess"
	"github.com/musterhq/muster/test/testcluster"
)

// listenOnRequest is an application that listens with SO_REUSEPORT when it gets a port, until its input ends.
func listenOnRequest(in *json.Decoder, out *json.Encoder) error {
	config := net.ListenConfig{Control: func(_, _ string, socket syscall.RawConn) error {
		return socket.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1)
		})
	}}
	err := out.Encode("started")
	for port := 0; in.Decode(&port) == nil; {
		l, err := config.Listen(context.Background(), "tcp", fmt.Sprint("127.0.0.1:", port))
		if err != nil {
			return err
		}
		defer l.Close()
	}
	return err
}

func TestSecondStartLeavesTheInstanceInDiscovery(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux shows who holds a socket")
	}
	t.Parallel()
	node, port := testcluster.StartProcesses(t, 1).Nodes[0].HTTP, testutil.FreePorts(t, 0, 1)
	start := func(name string, port int, flags string) *subprocess.Process {
		line := fmt.Sprintf("%s run web --addr %s --id w1 --port %d --meta name=%s %s --",
			testcluster.Binary(t), node, port, name, flags)
		p := subprocess.StartWithPrefix(t, strings.Fields(line), "listenOnRequest")
		if err := p.Receive(new(string)); err != nil {
			t.Fatal(err)
		}
		return p
	}
	listen := func(p *subprocess.Process, port int) *subprocess.Process {
		if err := p.Send(port); err != nil {
			t.Fatal(err)
		}
		return p
	}
	awaitOwner := func(name string) {
		t.Helper()
		waitFor(t, func(ctx context.Context) error {
			all, err := testcluster.Instances(ctx, node, "web")
			if len(all) != 1 || all[0].Metadata["name"] != name {
				return errors.Join(err, fmt.Errorf("the instance does not belong to %s", name))
			}
			return nil
		})
		var history api.TransitionList
		if err := get(t, node+api.PathTransitions).Decode(&history); err != nil {
			t.Fatal(err)
		}
		for _, record := range history.Transitions {
			if record.Kind == api.TransitionInstance && record.Instance.To != "healthy" {
				t.Fatalf("the instance has left discovery: %+v", *record.Instance)
			}
		}
	}

	t.Log("processes that never listen, one of them from before the port has opened")
	early := start("early", port, "")
	first := listen(start("first", port, ""), port)
	awaitOwner("first")
	jobs := []*subprocess.Process{early, start("late", port, ""), start("job", port, "--watch-port=false")}
	time.Sleep(2 * time.Second) // They would register in this time.
	awaitOwner("first")
	for _, job := range jobs {
		_ = job.Stop()
		awaitOwner("first")
	}

	t.Log("handovers that are given up")
	for port, end := range map[int]func(*subprocess.Process) error{
		port: (*subprocess.Process).Stop, port + 1: (*subprocess.Process).Terminate,
	} {
		second := listen(start("second", port, ""), port)
		awaitOwner("second")
		_ = end(second)
		awaitOwner("first")
	}

	t.Log("a complete handover")
	successor := listen(start("successor", port, ""), port)
	awaitOwner("successor")
	_ = first.Terminate()
	awaitOwner("successor")
	_ = successor.Terminate()
	if status := instanceStatus(t, node, "web", "w1"); status != "" {
		t.Errorf("after the last process, the instance is %s", status)
	}
}
