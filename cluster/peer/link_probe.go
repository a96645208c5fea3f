package peer

import (
	"context"
	"errors"
	"time"
)

// callEcho returns its request, which is any bytes.
const callEcho = "echo"

// ProbeBytes is the size of the message with which [Table.Connect] tests a link. It is more than
// fits into a packet, even with jumbo frames of 9,000 bytes.
const ProbeBytes = 10 << 10

// errLargeMessagesLost describes a path that drops large packets, such as a tunnel with a wrong
// MTU.
var errLargeMessagesLost = errors.New(
	"small messages get through but large ones time out; check the MTU and available bandwidth")

func handleEcho(_ context.Context, request []byte) ([]byte, error) { return request, nil }

// Probe sends size bytes to another member, and receives them back. It opens a new connection, so
// that a lost message blocks no other call. The errors are those of [Port.Call].
func (d *Directory) Probe(ctx context.Context, m Member, size int) error {
	to := d.Locate(m).address()
	to.NewConnection = true
	_, err := d.Port.Call(ctx, to, callEcho, make([]byte, size))
	return err
}

// testLink tries a small and then a large message, each on a new connection to a member.
func (d *Directory) testLink(ctx context.Context, m Member) error {
	to := d.Locate(m).address()
	to.NewConnection = true
	if _, err := d.askProcess(ctx, to); err != nil {
		return err
	}
	err := d.Probe(ctx, m, ProbeBytes)
	if errors.Is(err, ErrNoResponse) {
		return errLargeMessagesLost
	}
	return err
}

// HasJustCalled reports whether a member has called this node within the last [StatusInterval].
// That tells a node behind a firewall from one that is down.
func (d *Directory) HasJustCalled(raftID string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Since(d.lastCalls[raftID]) <= StatusInterval
}
