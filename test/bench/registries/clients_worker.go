package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/registry"
)

const (
	// clientsPerWorker is limited by the number of files that a process can open.
	clientsPerWorker = 2500

	clientsPerService = 10

	// commonService is the service that all clients watch, besides their own.
	commonService = "service-common"
)

// worker is a process with SDK clients. It reads a [workerJob], and then responds to each [workerRequest] with a
// [workerStatus].
type worker struct {
	process *exec.Cmd
	in      *json.Encoder
	out     *json.Decoder
}

type workerJob struct {
	Addrs, Closed []string
	CAFile, Token string
	First, Count  int // of the clients
}

type workerRequest struct {
	Since  time.Time
	Closed []string // the addresses that refuse new connections from now on
}

// closedAddresses is the last [workerRequest.Closed] of this process.
var closedAddresses atomic.Pointer[[]string]

type workerStatus struct {
	Working     int // clients that watch, and have renewed their lease since the given time
	Connections int // that were opened so far
}

func startWorker(job workerJob, cpus string) (*worker, error) {
	self, err := os.Executable()
	process := command(cpus, self, "-worker")
	process.Env, process.Stderr = append(os.Environ(), "GOGC=400"), os.Stderr
	in, inErr := process.StdinPipe()
	out, outErr := process.StdoutPipe()
	if err := errors.Join(err, inErr, outErr); err != nil {
		return nil, err
	}
	w := &worker{process, json.NewEncoder(in), json.NewDecoder(out)}
	if err := w.in.Encode(job); err != nil {
		return nil, err
	}
	return w, process.Start()
}

func (w *worker) status(r workerRequest) (s workerStatus, err error) {
	err = errors.Join(w.in.Encode(r), w.out.Decode(&s))
	return s, err
}

func (w *worker) kill() {
	_ = w.process.Process.Kill()
	_ = w.process.Wait()
}

// runWorker is the main function of a [worker].
func runWorker(ctx context.Context) error {
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	var job workerJob
	if err := in.Decode(&job); err != nil {
		return err
	}
	closedAddresses.Store(&job.Closed)
	applications := make([]application, job.Count)
	for n := range applications {
		go func() { log.Fatal(applications[n].run(ctx, job, job.First+n)) }()
	}
	for {
		var r workerRequest
		if err := in.Decode(&r); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		closedAddresses.Store(&r.Closed)
		var s workerStatus
		for n := range applications {
			s.Connections += int(applications[n].connections.Load())
			if applications[n].works(r.Since) {
				s.Working++
			}
		}
		if err := out.Encode(s); err != nil {
			return err
		}
	}
}

// application has an SDK client with the default settings, one instance and one watch stream.
type application struct {
	connections atomic.Int64
	started     atomic.Bool // it has registered, and has the first snapshot of its watch

	client       *client.Client
	registration *client.Registration
}

func (a *application) works(since time.Time) bool {
	if !a.started.Load() {
		return false
	}
	s := a.registration.Status()
	return s.State == client.Registered && s.LastHeartbeat.After(since) && a.client.CacheError(commonService) == nil
}

func (a *application) run(ctx context.Context, job workerJob, number int) error {
	c, err := client.New(client.Config{
		Addrs: job.Addrs, CAFile: job.CAFile, Token: job.Token, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	setDial(c, func(ctx context.Context, network, address string) (net.Conn, error) {
		if slices.Contains(*closedAddresses.Load(), address) {
			return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
		}
		conn, err := dialerOf(number).DialContext(ctx, network, address)
		if err == nil {
			a.connections.Add(1)
		}
		return conn, err
	})
	registering, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	service := instance{number: number / clientsPerService * serviceSize}.service()
	r, err := c.Register(registering,
		registry.Instance{Service: service, Address: instance{number: number}.address(), Port: 8080})
	if err != nil {
		return err
	}
	a.client, a.registration = c, r
	go func() {
		for range c.Watch(ctx, service) {
		}
	}()
	for _, err := range c.Watch(ctx, commonService) {
		a.started.CompareAndSwap(false, err == nil)
	}
	return errors.New("a watch has ended")
}

// dialerOf gives each client a source address of its own, because the limits of a node depend on the address.
func dialerOf(number int) *net.Dialer {
	return &net.Dialer{
		Timeout:   5 * time.Second,
		LocalAddr: &net.TCPAddr{IP: net.IPv4(127, byte(1+number>>16), byte(number>>8), byte(number))},
		// Otherwise the search for a free port takes much CPU time.
		Control: func(_, _ string, socket syscall.RawConn) error {
			return socket.Control(func(fd uintptr) {
				_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1)
			})
		},
	}
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// setDial replaces the private function with which a new client connects. [client.Config.Transport] would also replace
// the rules by which the SDK limits its dials, and these are a part of what is measured.
func setDial(c *client.Client, dial dialFunc) {
	field := reflect.ValueOf(c)
	for _, name := range []string{"calls", "dialer", "connect"} {
		field = field.Elem().FieldByName(name)
	}
	reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem().Set(reflect.ValueOf(dial))
}
