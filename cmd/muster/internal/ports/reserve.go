package ports

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"net"
	"runtime"
	"syscall"
)

// The ports that [Reserve] chooses from. They are below those that Linux and macOS give to outgoing
// connections, so no connection takes a port before its application has opened it.
const (
	firstReserved = 20000
	lastReserved  = 29999
	reservable    = lastReserved - firstReserved + 1
)

// canLock says whether [lock] works.
const canLock = runtime.GOOS == "linux"

// Reserve chooses a free TCP port, and leaves it closed.
//
// On Linux, no other call gets the same port until release is called or the process ends, even in
// another process. There, the same key gives the same port as long as that is free.
func Reserve(ctx context.Context, key string) (port int, release func(), _ error) {
	start := crc32.ChecksumIEEE([]byte(key)) % reservable
	if !canLock {
		start = rand.Uint32N(reservable) //nolint:gosec // It only makes a collision unlikely.
	}
	for n := range uint32(reservable) {
		port := firstReserved + int((start+n)%reservable)
		release, err := reserve(ctx, port)
		if errors.Is(err, syscall.EADDRINUSE) {
			continue
		}
		if err != nil {
			return 0, nil, fmt.Errorf("choose a free port: %w", err)
		}
		return port, release, nil
	}
	return 0, nil, fmt.Errorf("all ports from %d to %d are in use", firstReserved, lastReserved)
}

// reserve fails with [syscall.EADDRINUSE] if a port is open or reserved.
func reserve(ctx context.Context, port int) (release func(), _ error) {
	release, err := lock(ctx, port)
	if err != nil {
		return nil, err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprint(":", port))
	if err != nil {
		release()
		return nil, err
	}
	_ = listener.Close()
	return release, nil
}

// lock holds an abstract Unix socket that is named after a port. Like the port, such a socket belongs
// to the network namespace, and ends with its process. Only Linux has them.
func lock(ctx context.Context, port int) (unlock func(), _ error) {
	if !canLock {
		return func() {}, nil
	}
	socket, err := new(net.ListenConfig).Listen(ctx, "unix", fmt.Sprint("@muster-port-", port))
	if err != nil {
		return nil, err
	}
	return func() { _ = socket.Close() }, nil
}
