package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/examples/grpc/stockpb"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
	"github.com/musterhq/muster/test/workload"
)

// servedExample is an example service that uses Client.Serve.
type servedExample struct {
	dir, service string

	// connect returns a function that makes one call, which is not idempotent.
	connect func(*testing.T, *client.Client) func(context.Context) error
}

var (
	httpExample = servedExample{"payments", "payments", connectToPayments}
	grpcExample = servedExample{"grpc/stock", "stock", connectToStock}
)

// errBroken is the error of a call that a version with the flag -broken has handled.
var errBroken = errors.New("the version is broken")

func connectToPayments(t *testing.T, c *client.Client) func(context.Context) error {
	transport := mesh.NewTransport(c)
	t.Cleanup(func() { _ = transport.Close() })
	return func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://payments/charge", nil)
		if err != nil {
			return err
		}
		response, err := transport.RoundTrip(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		switch response.StatusCode {
		case http.StatusOK:
			return err
		case http.StatusInternalServerError:
			return errBroken
		default:
			return fmt.Errorf("%s: %s", response.Status, body)
		}
	}
}

func connectToStock(t *testing.T, c *client.Client) func(context.Context) error {
	stock := newStockClient(t, c)
	return func(ctx context.Context) error {
		_, err := stock.Reserve(ctx, &stockpb.ReserveRequest{Items: 1})
		if status.Code(err) == codes.Internal {
			return errBroken
		}
		return err
	}
}

func newStockClient(t *testing.T, c *client.Client) stockpb.StockClient {
	options, err := grpcresolver.DialOptions(c)
	if err != nil {
		t.Fatal(err)
	}
	options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))
	conn, err := grpc.NewClient("muster:///stock", options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return stockpb.NewStockClient(conn)
}

// unit is an example that runs like a systemd unit with Type=notify.
type unit struct {
	*example
	notifications *testutil.LogBuffer
}

// startUnit starts a process, and does not wait until it is ready.
func startUnit(t *testing.T, path string, env []string, args ...string) *unit {
	t.Helper()
	dir, err := os.MkdirTemp("", "notify") // The path of t.TempDir is too long for a socket.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "socket")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = socket.Close() })
	u := &unit{notifications: new(testutil.LogBuffer)}
	go func() { _, _ = io.Copy(u.notifications, socket) }()
	env = append(slices.Clone(env), "NOTIFY_SOCKET="+socket.LocalAddr().String())
	u.example = startExample(t, path, env, args...)
	return u
}

func (u *unit) isReady() bool { return strings.Contains(u.notifications.String(), "READY=1") }

func (u *unit) awaitReady() {
	u.t.Helper()
	testutil.Eventually(u.t, time.Minute, func() error {
		if !u.isReady() {
			return fmt.Errorf("%s is not ready: %s\n%s", u.command, u.notifications, u.readLog())
		}
		return nil
	})
}

// fleet is a cluster of three nodes and two instances of an example. With only two, each restart
// depends on the instance that was restarted just before.
type fleet struct {
	t       *testing.T
	cluster *testcluster.Processes
	client  *client.Client
	binary  string
	units   [2]*unit

	fixedPorts [2]string // The first processes listen on these addresses.
}

// newPorts lets each process choose a free port.
var newPorts = [2]string{"127.0.0.1:0", "127.0.0.1:0"}

func startFleet(t *testing.T, e servedExample) *fleet {
	f := &fleet{t: t, binary: testcluster.Example(t, e.dir)}
	f.cluster = testcluster.StartProcesses(t, 3)
	for n := range f.units {
		f.fixedPorts[n] = testutil.FreeAddress(t)
		f.start(n, f.fixedPorts[n]).awaitReady()
	}
	testcluster.AwaitWrites(t, f.cluster.URLs()...)
	// The caller watches the leader, so it is affected when the leader is killed.
	leader := f.cluster.Leader()
	nodes := []string{leader.HTTP}
	for _, node := range f.cluster.Others(leader) {
		nodes = append(nodes, node.HTTP)
	}
	var err error
	if f.client, err = client.New(client.Config{Addrs: nodes, InOrder: true}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.client.Close() })
	return f
}

func (f *fleet) nodes() string { return strings.Join(f.cluster.URLs(), ",") }

func (f *fleet) start(n int, listen string, args ...string) *unit {
	f.units[n] = startUnit(f.t, f.binary, nil, append(args, "-listen="+listen, "-muster="+f.nodes())...)
	return f.units[n]
}

// restart restarts one instance after the other, as a loop of 'systemctl restart' does. Each
// process must exit with status 0.
func (f *fleet) restart(listen [2]string) {
	for n, old := range f.units {
		old.stop()
		f.start(n, listen[n]).awaitReady()
	}
}

// forEachExample runs a test with the HTTP and the gRPC example.
func forEachExample(t *testing.T, test func(*testing.T, servedExample)) {
	for _, e := range []servedExample{httpExample, grpcExample} {
		t.Run(e.service, func(t *testing.T) {
			t.Parallel()
			test(t, e)
		})
	}
}

func TestRestartOfExamplesFailsNoCall(t *testing.T) {
	t.Parallel()
	forEachExample(t, func(t *testing.T, e servedExample) {
		f := startFleet(t, e)
		calls := workload.StartCalls(t, e.connect(t, f.client))
		restart := func(listen [2]string) {
			f.restart(listen)
			calls.Await(100)
		}
		calls.Await(100)
		restart(f.fixedPorts)
		restart(newPorts)
		restart(f.fixedPorts) // The caller has seen these addresses come and go.

		// Each drain now takes its full time, because the dead node does not acknowledge it.
		f.cluster.Leader().Kill()
		restart(f.fixedPorts)
		restart(newPorts)
		calls.RequireNoFailure()
	})
}

// A stream that never ends must not keep the old process from exiting with status 0.
func TestRestartOfExampleEndsOpenStreams(t *testing.T) {
	t.Parallel()
	f := startFleet(t, grpcExample)
	calls := workload.StartCalls(t, grpcExample.connect(t, f.client))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	streams := watchAllInstances(ctx, t, newStockClient(t, f.client), len(f.units))
	calls.Await(100)
	f.restart([2]string{f.fixedPorts[0], newPorts[1]})
	for instance, stream := range streams {
		var err error
		for err == nil {
			_, err = stream.Recv()
		}
		if status.Code(err) != codes.Unavailable {
			t.Errorf("the stream from %s ended with %v, want Unavailable", instance, err)
		}
	}
	calls.Await(100)
	calls.RequireNoFailure()
}

// watchAllInstances returns an open stream from each of n instances, by their addresses.
func watchAllInstances(
	ctx context.Context, t *testing.T, stock stockpb.StockClient, n int,
) map[string]stockpb.Stock_WatchClient {
	streams := map[string]stockpb.Stock_WatchClient{}
	waitFor(t, func(context.Context) error {
		stream, err := stock.Watch(ctx, &stockpb.WatchRequest{})
		if err != nil {
			t.Fatal(err)
		}
		total, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		if streams[total.GetInstance()] = stream; len(streams) < n {
			return fmt.Errorf("%d of %d instances have a stream", len(streams), n)
		}
		return nil
	})
	return streams
}

// A restart loop goes on only after READY=1, so it must never get that from a broken version.
func TestBrokenExampleStopsRestartLoop(t *testing.T) {
	t.Parallel()
	forEachExample(t, func(t *testing.T, e servedExample) {
		f := startFleet(t, e)
		mustMuster(t, "rollout", "enable", e.service, "--duration=10s", "--addr="+f.nodes())
		call := e.connect(t, f.client)
		duringRollout := workload.StartCalls(t, func(ctx context.Context) error {
			if err := call(ctx); !errors.Is(err, errBroken) {
				return err
			}
			return nil // The canary fails its share of the calls.
		})
		duringRollout.Await(100)

		f.units[0].stop()
		broken := f.start(0, f.fixedPorts[0], "-version=2", "-broken")
		waitFor(t, func(context.Context) error {
			if log := broken.readLog(); !broken.isReady() && !strings.Contains(log, e.service+" 2 was rejected") {
				return fmt.Errorf("the instance is neither ready nor rejected:\n%s", log)
			}
			return nil
		})
		duringRollout.Await(400) // The verdict must not end the hold.
		broken.stop()            // This is what systemd does after TimeoutStartSec.
		duringRollout.RequireNoFailure()

		// The instance that the loop has not reached serves all calls.
		afterwards := workload.StartCalls(t, call)
		afterwards.Await(100)
		afterwards.RequireNoFailure()
		if broken.isReady() {
			t.Errorf("the broken version has reported readiness: %s\n%s", broken.notifications, broken.readLog())
		}
	})
}
