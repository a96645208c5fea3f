package mesh

import (
	"io"
	"net"

	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/mtls"
)

// connCall is the call that a connection of a [Dialer] stands for.
type connCall struct {
	report *traffic.Connection
	done   func() // tells the balancer
}

// serviceConn is a connection to an instance. It embeds a [net.TCPConn], because libraries look for
// methods such as CloseWrite and SyscallConn.
type serviceConn struct {
	*net.TCPConn
	call connCall
}

// Read implements [net.Conn].
func (c *serviceConn) Read(p []byte) (int, error) {
	n, err := c.TCPConn.Read(p)
	c.call.report.Read(n, err)
	return n, err
}

// WriteTo implements [io.WriterTo]. The method of [net.TCPConn] would bypass Read.
func (c *serviceConn) WriteTo(w io.Writer) (int64, error) {
	// Only the first read matters. After it, the kernel can copy the data by itself.
	first := make([]byte, 4096)
	n, readErr := c.Read(first)
	if readErr == io.EOF { //nolint:errorlint // A reader returns it unwrapped.
		return 0, nil
	} else if readErr != nil {
		return 0, readErr
	}
	if written, err := w.Write(first[:n]); err != nil {
		return int64(written), err
	}
	rest, err := c.TCPConn.WriteTo(w)
	return int64(n) + rest, err
}

// CloseWrite closes the sending side.
func (c *serviceConn) CloseWrite() error {
	c.call.report.Closing()
	return c.TCPConn.CloseWrite()
}

// Close closes the connection and ends its call.
func (c *serviceConn) Close() error {
	c.call.report.Closing()
	c.call.done()
	return c.TCPConn.Close()
}

// secureConn is like a [serviceConn] with mutual TLS.
type secureConn struct {
	*mtls.Conn
	call connCall
}

// Read implements [net.Conn].
func (c *secureConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.call.report.Read(n, err)
	return n, err
}

// CloseWrite closes the sending side.
func (c *secureConn) CloseWrite() error {
	c.call.report.Closing()
	return c.Conn.CloseWrite()
}

// Close closes the connection and ends its call.
func (c *secureConn) Close() error {
	c.call.report.Closing()
	c.call.done()
	return c.Conn.Close()
}
