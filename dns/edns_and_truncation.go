package dns

import (
	"context"
	"runtime/debug"

	"github.com/miekg/dns"

	"github.com/musterhq/muster/node"
)

const (
	// maxQuery is the size in bytes of the largest message that the server reads.
	// It is the usual size for EDNS.
	maxQuery = 1232

	// maxDatagram is the most that a UDP packet over IPv4 can carry.
	maxDatagram = 65_507
)

// respond returns the answer to a message, or nil if the message is not a query.
func (s *Server) respond(ctx context.Context, caller node.Caller, packet []byte, overTCP bool) []byte {
	defer func() { // As in net/http, one message must not crash the node.
		if cause := recover(); cause != nil {
			s.log.Error("panic while serving DNS query",
				"from", caller.Address, "panic", cause, "stack", string(debug.Stack()))
		}
	}()

	var request dns.Msg
	if request.Unpack(packet) != nil || request.Response {
		return nil
	}

	reply := new(dns.Msg).SetReply(&request)
	size := dns.MinMsgSize
	edns := request.IsEdns0()
	if edns != nil {
		size = min(max(int(edns.UDPSize()), size), maxDatagram)
	}
	if overTCP {
		size = dns.MaxMsgSize
	}

	switch {
	case request.Opcode != dns.OpcodeQuery:
		reply.Rcode = dns.RcodeNotImplemented
	case len(request.Question) != 1:
		reply.Rcode = dns.RcodeFormatError
	case edns != nil && edns.Version() != 0:
		reply.Rcode = dns.RcodeBadVers
	default:
		s.answer(ctx, caller, reply, size)
	}
	if edns != nil {
		reply.SetEdns0(maxQuery, edns.Do())
	}

	records := len(reply.Answer)
	reply.Truncate(size)
	// A reply is not marked as truncated if only additional records are missing; see RFC 2181,
	// section 9.
	reply.Truncated = len(reply.Answer) < records

	answer, err := reply.Pack()
	if err != nil { // A name that the server has built is too long.
		reply = new(dns.Msg).SetRcode(&request, dns.RcodeServerFailure)
		answer, _ = reply.Pack()
	}
	s.queries.WithLabelValues(dns.RcodeToString[reply.Rcode]).Inc()
	return answer
}
