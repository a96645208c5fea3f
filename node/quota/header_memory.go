package quota

import (
	"net"
)

const (
	// parsedSize is how many bytes of memory a received byte can take while the headers of a
	// request are parsed.
	parsedSize = 16

	// freeHeader is how many bytes may arrive before a request without counting in the memory
	// quota. It is enough for a TLS handshake and the usual headers.
	freeHeader = 3 << 10
)

// Admitted tells that the headers of the current request now count for its client. Otherwise they
// count for the address of the connection until it is idle again.
func (c *Conn) Admitted() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.header.Release()
}

// count reserves memory for received bytes that belong to long headers. After an error the
// connection must be closed.
func (c *Conn) count(bytes int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return net.ErrClosed
	}
	c.received += bytes
	if !c.idle || c.received <= freeHeader {
		return nil
	}
	return c.header.Add(min(bytes, c.received-freeHeader) * parsedSize)
}
