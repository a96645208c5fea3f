package dns

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/ratelog"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/quota"
)

const (

	// tcpTimeout is how long a client may take to send a query and to receive its answer.
	// RFC 7766 recommends some seconds.
	tcpTimeout = 10 * time.Second

	// errorPause is how long the server waits after an error of a socket, such as too many open
	// files.
	errorPause = 50 * time.Millisecond

	// maxPortTries limits how many free TCP ports [Listen] tries, because each may be taken for
	// UDP.
	maxPortTries = 10
)

// Ports are the sockets of a server. Both have the same address.
type Ports struct {
	UDP *net.UDPConn
	TCP net.Listener
}

// Listen opens the ports at a host:port. Port 0 chooses one that is free for both protocols.
func Listen(ctx context.Context, address string) (*Ports, error) {
	var config net.ListenConfig
	for try := 1; ; try++ {
		tcp, err := config.Listen(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		udp, err := config.ListenPacket(ctx, "udp", tcp.Addr().String())
		if err == nil {
			// An answer must come from the address that was asked, even if the socket has several.
			// The errors are ignored, because the socket may have only one of the two IP versions.
			_ = ipv4.NewPacketConn(udp).SetControlMessage(ipv4.FlagDst, true)
			_ = ipv6.NewPacketConn(udp).SetControlMessage(ipv6.FlagDst, true)
			return &Ports{UDP: udp.(*net.UDPConn), TCP: tcp}, nil
		}

		_ = tcp.Close()
		anyPort := strings.HasSuffix(address, ":0")
		if !anyPort || try == maxPortTries {
			return nil, err
		}
	}
}

// Addr returns the address of both ports.
func (p *Ports) Addr() string { return p.TCP.Addr().String() }

// Close closes the ports. It may be called more than once.
func (p *Ports) Close() {
	_ = p.UDP.Close()
	_ = p.TCP.Close()
}

// Server answers the DNS queries of one node.
//
// It has its own loops, because the server of miekg/dns starts a goroutine for each packet without
// a limit.
type Server struct {
	node    *node.Node
	zones   []string // in lower case, with a final dot
	ttl     uint32   // seconds
	log     *slog.Logger
	queries *prometheus.CounterVec
}

// New returns a server for muster., consul. and further domains.
// The TTL applies to all records and to negative answers, in whole seconds.
func New(n *node.Node, domains []string, ttl time.Duration, log *slog.Logger) *Server {
	zones := []string{"muster.", "consul."}
	for _, domain := range domains {
		zones = append(zones, dns.CanonicalName(domain))
	}

	queries := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_dns_queries_total",
		Help: "Total number of DNS queries by response code.",
	}, []string{"code"})
	for _, code := range []int{dns.RcodeSuccess, dns.RcodeNameError, dns.RcodeRefused, dns.RcodeServerFailure} {
		// Export each counter as 0, because Prometheus sees the first query only as an increase
		// from 0.
		queries.WithLabelValues(dns.RcodeToString[code])
	}

	return &Server{
		node:    n,
		zones:   zones,
		ttl:     uint32(ttl / time.Second),
		log:     ratelog.New(log),
		queries: queries,
	}
}

// Metrics returns the metrics of the server.
func (s *Server) Metrics() prometheus.Collector { return s.queries }

// Serve answers queries until ctx ends. Then it closes the ports, and returns when all connections
// are closed.
func (s *Server) Serve(ctx context.Context, ports *Ports) {
	var running sync.WaitGroup
	defer running.Wait()
	context.AfterFunc(ctx, ports.Close)

	// One goroutine for each CPU is enough, because an answer never waits. During a flood, the
	// kernel drops the packets that these goroutines can't read in time.
	for range runtime.GOMAXPROCS(0) {
		running.Go(func() { s.serveUDP(ctx, ports.UDP) })
	}

	listener := s.node.LimitConnections(ports.TCP)
	for ctx.Err() == nil {
		if conn, err := listener.Accept(); err == nil {
			running.Go(func() { s.serveTCP(ctx, conn.(*quota.Conn)) })
		} else {
			concurrent.Sleep(ctx, errorPause)
		}
	}
}

func (s *Server) serveUDP(ctx context.Context, conn *net.UDPConn) {
	packet := make([]byte, maxQuery)
	for {
		n, session, err := dns.ReadFromSessionUDP(conn, packet)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			concurrent.Sleep(ctx, errorPause)
			continue
		}

		answer := s.respond(ctx, callerAt(session.RemoteAddr()), packet[:n], false)
		if answer != nil {
			_, _ = dns.WriteToSessionUDP(conn, answer, session) // If the answer is lost, the client asks again.
		}
	}
}

func callerAt(address net.Addr) node.Caller {
	ip, _, _ := net.SplitHostPort(address.String())
	return node.Caller{Address: ip, Call: "dns"}
}

// serveTCP answers the queries of a connection, one after the other.
func (s *Server) serveTCP(ctx context.Context, conn *quota.Conn) {
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	packet := make([]byte, maxQuery)
	for conn.SetDeadline(time.Now().Add(tcpTimeout)) == nil {
		var size uint16
		if err := binary.Read(conn, binary.BigEndian, &size); err != nil || size > maxQuery {
			return
		}
		if _, err := io.ReadFull(conn, packet[:size]); err != nil {
			return
		}
		conn.SetIdle(false)
		if s.answerTCP(conn, packet[:size]) != nil {
			return
		}
		conn.SetIdle(true)
	}
}

// answerTCP answers one query within the limits of the client.
// After an error the connection must be closed.
func (s *Server) answerTCP(conn *quota.Conn, packet []byte) error {
	caller, err := s.node.Admit(callerAt(conn.RemoteAddr()), len(packet), false)
	defer caller.Release()
	if err != nil {
		return err
	}

	var answer []byte
	err = s.node.Compute(conn.Context(), caller, func(ctx context.Context) error {
		answer = s.respond(ctx, caller, packet, true)
		if answer == nil {
			return errors.New("message is not a DNS query")
		}
		answer = append(binary.BigEndian.AppendUint16(nil, uint16(len(answer))), answer...)
		return caller.Reserve(nil, len(answer))
	})
	if err == nil {
		conn.BeforeWrite(len(answer))
		_, err = conn.Write(answer)
	}
	return err
}
